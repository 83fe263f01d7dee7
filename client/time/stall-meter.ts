/**
 * Records stalls of the event loop, which show as timers that fire late. While a grant is valid, it runs a timer of its
 * own, which ticks 32 to 64 times in the shortest TTL and does not keep the process alive. Timeouts report theirs too.
 *
 * Invariant: it never overstates a stall. It misses up to one tick of each.
 */

import type { Clocks, Timer } from './clocks.js'
import type { Mark } from './validity.js'

const TICKS_PER_TTL = 64
/** The most that is missed of a stall, as a share of the TTL. */
export const MISSED_SHARE = 2 / TICKS_PER_TTL
/** A timer that is this late was delayed by a stall. */
const LATE_MS = 2
/** Older stalls are forgotten. */
const STALLS_MAX = 128
/** A stall is expected to recur for this many times its length. */
const RECURS_WITHIN = 10
/** A timeout looks for stalls this often, and at most `ticks` times. */
const TIMEOUT_TICK = { msMin: 50, ticks: 16 } as const

/** Lower bounds on the stalls of a period, in whole milliseconds. */
export interface Stalls {
  readonly totalMs: number
  readonly longestMs: number
}

export class StallMeter {
  readonly #clocks: Clocks
  /** Oldest first, and disjoint. On the monotonic clock. */
  readonly #stalls: { readonly fromMs: number; readonly toMs: number }[] = []
  /** Until when to measure, by TTL rounded up to a power of two. */
  readonly #untilMs = new Map<number, number>()
  #timer: Timer | null = null
  /** When the timer should fire. */
  #dueMs = Number.POSITIVE_INFINITY
  /** When one of its timers last ran. No stall spans that time. */
  #ranMs = Number.NEGATIVE_INFINITY
  #stepMs = 0
  #stepUntilMs = 0

  constructor(clocks: Clocks) {
    this.#clocks = clocks
  }

  /** Measures for the next `ttlMs`. Call it whenever a grant is acquired or renewed. */
  watch(ttlMs: number): void {
    const nowMs = this.#clocks.monotonicMs()
    const roundedMs = 2 ** (32 - Math.clz32(ttlMs - 1))
    this.#untilMs.set(roundedMs, Math.max(this.#untilMs.get(roundedMs) ?? 0, nowMs + ttlMs))
    const dueMs = nowMs + roundedMs / TICKS_PER_TTL
    if (dueMs < this.#dueMs) this.#arm(nowMs, dueMs)
  }

  /** The stalls since `mark`, including one that the calling code is still causing. */
  since({ monotonicMs: markMs }: Pick<Mark, 'monotonicMs'>): Stalls {
    this.record(this.#dueMs, this.#clocks.monotonicMs())
    let totalMs = 0
    let longestMs = 0
    for (let at = this.#stalls.length - 1; at >= 0 && this.#stalls[at]!.toMs > markMs; at--) {
      const { fromMs, toMs } = this.#stalls[at]!
      const lengthMs = toMs - Math.max(fromMs, markMs)
      totalMs += lengthMs
      longestMs = Math.max(longestMs, lengthMs)
    }
    return { totalMs: Math.floor(totalMs), longestMs: Math.floor(longestMs) }
  }

  /** The time since `fromMs` in which the process was not stalled. */
  runningMs(fromMs: number): number {
    const { totalMs } = this.since({ monotonicMs: fromMs })
    return this.#clocks.monotonicMs() - fromMs - totalMs
  }

  /** How long the next event-loop iteration may take, judging by recent stalls. 0 if there were none. */
  get stepMs(): number {
    const nowMs = this.#clocks.monotonicMs()
    this.record(this.#dueMs, nowMs)
    return nowMs < this.#stepUntilMs ? this.#stepMs : 0
  }

  /** Reports that a timer due at `dueMs` had not fired before `nowMs`. Returns whether that is a stall. */
  record(dueMs: number, nowMs: number): boolean {
    if (nowMs - dueMs < LATE_MS) return false
    const stalls = this.#stalls
    let fromMs = Math.max(dueMs, this.#ranMs)
    if (nowMs - fromMs < LATE_MS) return true
    // Several timers see the same stall.
    while (stalls.length > 0 && stalls.at(-1)!.toMs > fromMs) fromMs = Math.min(fromMs, stalls.pop()!.fromMs)
    if (stalls.push({ fromMs, toMs: nowMs }) > STALLS_MAX) stalls.shift()
    const lengthMs = nowMs - fromMs
    if (lengthMs >= this.#stepMs || nowMs >= this.#stepUntilMs) {
      this.#stepMs = lengthMs
      this.#stepUntilMs = nowMs + RECURS_WITHIN * lengthMs
    }
    return true
  }

  /**
   * Calls `task` once the process has run for `delayMs`. Long stalls count only after the first `stallsMax`, so
   * that it also expires in a process that stalls constantly. Node runs timers before it reads sockets, so it lets
   * pending I/O run first. Unlike a `Deadline` of the wheel, it leaves no timer behind when it is canceled.
   */
  timeout(delayMs: number, stallsMax: number, task: () => void): Pick<Timer, 'cancel'> {
    const clocks = this.#clocks
    const tickMs = Math.max(TIMEOUT_TICK.msMin, delayMs / TIMEOUT_TICK.ticks)
    let endMs = clocks.monotonicMs() + delayMs
    let stallsLeft = stallsMax
    let canceled = false
    let timer: Timer
    const wait = (fromMs: number): void => {
      const isLast = endMs - fromMs <= tickMs
      const waitMs = isLast ? endMs - fromMs : tickMs
      timer = clocks.after(waitMs, () => {
        const nowMs = clocks.monotonicMs()
        const lateMs = this.record(fromMs + waitMs, nowMs) ? nowMs - fromMs - waitMs : 0
        this.#ranMs = nowMs
        const repeats = lateMs >= TIMEOUT_TICK.msMin && stallsLeft-- > 0
        if (repeats) endMs += nowMs - fromMs
        else if (lateMs < TIMEOUT_TICK.msMin) endMs += lateMs
        if (repeats || (!isLast && nowMs < endMs)) wait(nowMs)
        else clocks.soon(() => canceled || task())
      })
    }
    wait(endMs - delayMs)
    return {
      cancel: () => {
        canceled = true
        timer.cancel()
      },
    }
  }

  #arm(nowMs: number, dueMs: number): void {
    this.#timer?.cancel()
    this.#dueMs = dueMs
    this.#timer = dueMs === Number.POSITIVE_INFINITY ? null : this.#clocks.after(dueMs - nowMs, this.#tick)
  }

  readonly #tick = (): void => {
    const nowMs = this.#clocks.monotonicMs()
    const stalled = this.record(this.#dueMs, nowMs)
    this.#ranMs = nowMs
    for (const [ttlMs, untilMs] of this.#untilMs) if (untilMs <= nowMs) this.#untilMs.delete(ttlMs)
    const tickMs = Math.min(...this.#untilMs.keys()) / TICKS_PER_TTL
    // Another stall may follow at once, and is then measured in full.
    this.#arm(nowMs, nowMs + (stalled && this.#untilMs.size > 0 ? 1 : tickMs))
  }
}
