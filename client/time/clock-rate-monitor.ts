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
const USUAL = 0.01
/** No clock that somebody corrects is slower than this; what goes beyond it, and beyond `LEAP_MS`, was a leap. */
const SLOWEST = 0.1
const LEAP_MS = 100
/** Stamps are whole milliseconds. */
const STAMP_MS = 1

/** From one answer to later ones. */
class Stretch {
  readonly #timeline: Timeline
  readonly #lengthMs: number
  /** At this mark it was no later than `#fromMs` at the cluster. */
  #from: Mark | null = null
  #fromMs = 0
  /** Of the time since then, what the clocks of this machine did not show. */
  #lackedMs = 0
  /** By which share of the time they were behind at least: since then, and in the stretch before. */
  slower = 0
  before = 0

  constructor(timeline: Timeline, lengthMs: number) {
    this.#timeline = timeline
    this.#lengthMs = lengthMs
  }

  /** What the clocks lack where it is so late at the cluster. */
  lackedMs(clusterMs: number): number {
    return this.#from === null ? 0 : Math.max(0, clusterMs - this.#fromMs - STAMP_MS - this.#shownMs(this.#from))
  }

  /** The share of so much since the beginning; more than a clock may be slow by where it was a leap. */
  shareOf(lackedMs: number): number {
    return this.#from === null ? 0 : (lackedMs - LEAP_MS) / (this.#shownMs(this.#from) + lackedMs)
  }

  /** So much was lacking, and has been made good. */
  mended(lackedMs: number): void {
    if (this.#from === null) return
    this.#lackedMs += lackedMs
    const passedMs = this.#shownMs(this.#from)
    if (passedMs >= SHORT_MS) this.slower = Math.max(this.slower, Math.min(this.#lackedMs / passedMs, SLOWEST))
  }

  /** An answer came from which the next stretch may begin. True where one does. */
  next(mark: Mark, clusterMs: number): boolean {
    if (this.#from !== null && this.#shownMs(this.#from) < this.#lengthMs) return false
    this.before = this.slower
    this.slower = 0
    this.#lackedMs = 0
    this.#from = mark
    this.#fromMs = clusterMs
    return true
  }

  /** A leap tells nothing about rates. */
  drop(): void {
    this.#from = null
  }

  #shownMs(from: Mark): number {
    return -this.#timeline.leftMs(from, 0)
  }
}

export class ClockRateMonitor {
  readonly #timeline: Timeline
  readonly #drift: number
  readonly #warn: (detail: string) => void
  readonly #short: Stretch
  readonly #long: Stretch
  /** The newest stamp, the mark that it came with, and what was made of that. */
  #newestMs = 0
  #given: Mark | null = null
  #mended: Mark | null = null
  #slowerBefore = 0
  #warned = false

  /** `drift` is taken off in any case. */
  constructor(timeline: Timeline, drift: number, warn: (detail: string) => void) {
    this.#timeline = timeline
    this.#drift = drift
    this.#warn = warn
    this.#short = new Stretch(timeline, SHORT_MS)
    this.#long = new Stretch(timeline, LONG_MS)
  }

  /** The share to take off what is granted now. */
  get drift(): number {
    const [one, other] = [this.#short, this.#long]
    return Math.max(this.#drift, Math.max(one.slower, one.before, other.slower, other.before) + USUAL)
  }

  /**
   * A request that was sent after `mark` was executed at this cluster time (left out by older members). Returns the mark as it
   * is with what the clocks were found to lack until then.
   */
  answered(mark: Mark, clusterMs: number | undefined): Mark {
    if (clusterMs === undefined) return mark
    if (clusterMs <= this.#newestMs) return mark === this.#given ? this.#mended! : mark
    this.#newestMs = clusterMs
    const lackedMs = this.told(clusterMs)
    const mended = lackedMs === 0 ? mark : { ...mark, steadyMs: mark.steadyMs + lackedMs }
    this.#given = mark
    this.#mended = mended
    this.#short.next(mended, clusterMs)
    if (this.#long.next(mended, clusterMs)) this.#look()
    return mended
  }

  /** It was at least so late at the cluster when this was said. Returns what the clocks of this machine lacked, which is made good. */
  told(clusterMs: number): number {
    const [one, other] = [this.#short, this.#long]
    const lackedMs = Math.max(one.lackedMs(clusterMs), other.lackedMs(clusterMs))
    const leapt = one.shareOf(lackedMs) > SLOWEST
    if (lackedMs > 0) this.#timeline.lacked(lackedMs, leapt)
    for (const stretch of [one, other]) {
      if (leapt) stretch.drop()
      else stretch.mended(lackedMs)
    }
    return lackedMs
  }

  /** Says once, of what has lasted for a while, that grants are shorter here, and why. */
  #look(): void {
    const slower = Math.min(this.#long.before, this.#slowerBefore)
    this.#slowerBefore = this.#long.before
    if (this.#warned || slower <= USUAL) return
    this.#warned = true
    this.#warn(
      `The clocks of this machine go ${(100 * slower).toFixed(1)} % slower than the cluster's: leases are kept for as much less time here. Somebody corrects one of them faster than 0.5 %: with chrony, set maxslewrate 5000`,
    )
  }
}
