/**
 * Measures stalls of the event loop while a grant is valid, by how late a timer fires. One timer serves all grants of a
 * client. It ticks 32 to 64 times in the shortest TTL, and does not keep the process alive.
 *
 * Invariant: it never overstates a stall. It misses up to one tick of each.
 */

import type { Clocks, Timer } from './clocks.js'
import type { Mark } from './validity.js'

const TICKS_PER_TTL = 64
/** A timer that is this late was delayed by a stall. */
const LATE_MS = 5
/** Older stalls are forgotten. */
const STALLS_MAX = 128

/** Lower bounds on the stalls of a period, in whole milliseconds. */
export interface Stalls {
  readonly totalMs: number
  readonly longestMs: number
}

export class StallMeter {
  readonly #clocks: Clocks
  /** Oldest first, on the monotonic clock. */
  readonly #stalls: { readonly fromMs: number; readonly toMs: number }[] = []
  /** Until when to measure, by TTL rounded up to a power of two. */
  readonly #untilMs = new Map<number, number>()
  #timer: Timer | null = null
  /** When the timer should fire. */
  #dueMs = Number.POSITIVE_INFINITY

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
    const nowMs = this.#clocks.monotonicMs()
    let longestMs = nowMs - this.#dueMs < LATE_MS ? 0 : nowMs - Math.max(this.#dueMs, markMs)
    let totalMs = longestMs
    for (let at = this.#stalls.length - 1; at >= 0 && this.#stalls[at]!.toMs > markMs; at--) {
      const { fromMs, toMs } = this.#stalls[at]!
      const lengthMs = toMs - Math.max(fromMs, markMs)
      totalMs += lengthMs
      longestMs = Math.max(longestMs, lengthMs)
    }
    return { totalMs: Math.floor(totalMs), longestMs: Math.floor(longestMs) }
  }

  #arm(nowMs: number, dueMs: number): void {
    this.#timer?.cancel()
    this.#dueMs = dueMs
    this.#timer = dueMs === Number.POSITIVE_INFINITY ? null : this.#clocks.after(dueMs - nowMs, this.#tick)
  }

  readonly #tick = (): void => {
    const nowMs = this.#clocks.monotonicMs()
    if (nowMs - this.#dueMs >= LATE_MS && this.#stalls.push({ fromMs: this.#dueMs, toMs: nowMs }) > STALLS_MAX)
      this.#stalls.shift()
    for (const [ttlMs, untilMs] of this.#untilMs) if (untilMs <= nowMs) this.#untilMs.delete(ttlMs)
    this.#arm(nowMs, nowMs + Math.min(...this.#untilMs.keys()) / TICKS_PER_TTL)
  }
}
