/**
 * Smoothed share of time that the event loop is idle. It shows when an overload is over. Rejections cannot show that: a
 * limiter that is strict because it rejects would keep rejecting because it is strict.
 */
import { LIMITER } from '../limits.js'

export class IdleRatio {
  readonly #idleMs: () => number
  #sampledMs = 0
  #previousIdleMs = 0
  #ratio = 0
  #idleInLastSample = false

  /** `idleMs` returns the event loop's cumulative idle time. */
  constructor(idleMs: () => number) {
    this.#idleMs = idleMs
  }

  get hasSpareCpu(): boolean {
    return this.#ratio > LIMITER.spareIdleRatio
  }

  /** Like `hasSpareCpu`, but false as soon as a surge begins. */
  get stillHasSpareCpu(): boolean {
    return this.hasSpareCpu && this.#idleInLastSample
  }

  sample(nowMs: number): void {
    const elapsedMs = nowMs - this.#sampledMs
    if (elapsedMs < LIMITER.windowMs) return
    const idleMs = this.#idleMs()
    const ratio = (idleMs - this.#previousIdleMs) / elapsedMs
    this.#ratio += Math.min(elapsedMs / LIMITER.recentMs, 1) * (ratio - this.#ratio)
    this.#idleInLastSample = ratio > LIMITER.spareIdleRatio / 2
    this.#sampledMs = nowMs
    this.#previousIdleMs = idleMs
  }
}
