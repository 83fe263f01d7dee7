/**
 * How the clocks of this machine go against the cluster's time, which stands in the answers that come anyway. Cluster time
 * never outruns true time by more than a clock's rate error. So where more of it has passed than this machine's clocks
 * show, they are behind: they are being slewed, or all of them stood still with a virtual machine. What they lack is
 * made good at once, and as much is taken off what is granted next.
 * Never lengthens a grant: cluster time may lag or stand still, and proves nothing then.
 */

import type { Timeline } from './clocks.js'
import type { Mark } from './validity.js'

/** The clocks are compared over stretches of this length at least: short ones tell soon, and long ones more exactly. */
const SHORT_MS = 1_000
const LONG_MS = 10_000
/** Two good clocks part by no more than this. As much is taken off on top of what was found: answers take time, and hide some of it. */
const NORMAL_DRIFT = 0.01
/** No clock that somebody corrects is slower than this; what goes beyond it, and beyond `LEAP_MS`, was a leap. */
const SLEW_MAX = 0.1
const JUMP_MS = 100
/** Stamps are whole milliseconds. */
const TIMESTAMP_MS = 1

/** From one answer to later ones. */
class RateWindow {
  readonly #timeline: Timeline
  readonly #lengthMs: number
  /** At this mark it was no later than `#fromMs` at the cluster. */
  #from: Mark | null = null
  #fromMs = 0
  /** Of the time since then, what the clocks of this machine did not show. */
  #lagMs = 0
  /** By which share of the time they were behind at least: since then, and in the stretch before. */
  slowness = 0
  previousSlowness = 0

  constructor(timeline: Timeline, lengthMs: number) {
    this.#timeline = timeline
    this.#lengthMs = lengthMs
  }

  /** What the clocks lack where it is so late at the cluster. */
  lagMs(clusterMs: number): number {
    return this.#from === null
      ? 0
      : Math.max(0, clusterMs - this.#fromMs - TIMESTAMP_MS - this.#localElapsedMs(this.#from))
  }

  /** The share of so much since the beginning; more than a clock may be slow by where it was a leap. */
  lagRatio(lagMs: number): number {
    return this.#from === null ? 0 : (lagMs - JUMP_MS) / (this.#localElapsedMs(this.#from) + lagMs)
  }

  /** So much was lacking, and has been made good. */
  recordLag(lagMs: number): void {
    if (this.#from === null) return
    this.#lagMs += lagMs
    const passedMs = this.#localElapsedMs(this.#from)
    if (passedMs >= SHORT_MS) this.slowness = Math.max(this.slowness, Math.min(this.#lagMs / passedMs, SLEW_MAX))
  }

  /** An answer came from which the next stretch may begin. True where one does. */
  rollOver(mark: Mark, clusterMs: number): boolean {
    if (this.#from !== null && this.#localElapsedMs(this.#from) < this.#lengthMs) return false
    this.previousSlowness = this.slowness
    this.slowness = 0
    this.#lagMs = 0
    this.#from = mark
    this.#fromMs = clusterMs
    return true
  }

  /** A leap tells nothing about rates. */
  reset(): void {
    this.#from = null
  }

  #localElapsedMs(from: Mark): number {
    return -this.#timeline.leftMs(from, 0)
  }
}

export class ClockRateMonitor {
  readonly #timeline: Timeline
  readonly #drift: number
  readonly #warn: (detail: string) => void
  readonly #short: RateWindow
  readonly #long: RateWindow
  /** The newest stamp, the mark that it came with, and what was made of that. */
  #newestMs = 0
  #originalMark: Mark | null = null
  #correctedMark: Mark | null = null
  #previousSlowness = 0
  #warned = false

  /** `drift` is taken off in any case. */
  constructor(timeline: Timeline, drift: number, warn: (detail: string) => void) {
    this.#timeline = timeline
    this.#drift = drift
    this.#warn = warn
    this.#short = new RateWindow(timeline, SHORT_MS)
    this.#long = new RateWindow(timeline, LONG_MS)
  }

  /** The share to take off what is granted now. */
  get drift(): number {
    const [short, long] = [this.#short, this.#long]
    return Math.max(
      this.#drift,
      Math.max(short.slowness, short.previousSlowness, long.slowness, long.previousSlowness) + NORMAL_DRIFT,
    )
  }

  /**
   * A request that was sent after `mark` was executed at this cluster time (left out by older members). Returns the mark as it
   * is with what the clocks were found to lack until then.
   */
  answered(mark: Mark, clusterMs: number | undefined): Mark {
    if (clusterMs === undefined) return mark
    if (clusterMs <= this.#newestMs) return mark === this.#originalMark ? this.#correctedMark! : mark
    this.#newestMs = clusterMs
    const lagMs = this.observe(clusterMs)
    const corrected = lagMs === 0 ? mark : { ...mark, steadyMs: mark.steadyMs + lagMs }
    this.#originalMark = mark
    this.#correctedMark = corrected
    this.#short.rollOver(corrected, clusterMs)
    if (this.#long.rollOver(corrected, clusterMs)) this.#warnIfSlow()
    return corrected
  }

  /** It was at least so late at the cluster when this was said. Returns what the clocks of this machine lacked, which is made good. */
  observe(clusterMs: number): number {
    const [short, long] = [this.#short, this.#long]
    const lagMs = Math.max(short.lagMs(clusterMs), long.lagMs(clusterMs))
    const jumped = short.lagRatio(lagMs) > SLEW_MAX
    if (lagMs > 0) this.#timeline.advance(lagMs, jumped)
    for (const window of [short, long]) {
      if (jumped) window.reset()
      else window.recordLag(lagMs)
    }
    return lagMs
  }

  /** Says once, of what has lasted for a while, that grants are shorter here, and why. */
  #warnIfSlow(): void {
    const slowness = Math.min(this.#long.previousSlowness, this.#previousSlowness)
    this.#previousSlowness = this.#long.previousSlowness
    if (this.#warned || slowness <= NORMAL_DRIFT) return
    this.#warned = true
    this.#warn(
      `The clocks of this machine go ${(100 * slowness).toFixed(1)} % slower than the cluster's: leases are kept for as much less time here. Somebody corrects one of them faster than 0.5 %: with chrony, set maxslewrate 5000`,
    )
  }
}
