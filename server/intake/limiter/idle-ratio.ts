/**
 * Whether the member has time to spare. Refusals do not tell: a gate that is strict because it refuses would refuse because it is strict, long after
 * the overload has gone.
 */
import { LIMITER } from '../limits.js'

export class IdleRatio {
  readonly #idleMs: () => number
  #lookedMs = 0
  #idleBeforeMs = 0
  /** Of the last second or so. */
  #share = 0
  /** It still had moments with nothing to do when it was last looked at. */
  #idled = false

  /** `idleMs`: as the clock has it. */
  constructor(idleMs: () => number) {
    this.#idleMs = idleMs
  }

  get ample(): boolean {
    return this.#share > LIMITER.leisureShare
  }

  /** The same, and no surge has just ended it. */
  get lasts(): boolean {
    return this.ample && this.#idled
  }

  at(nowMs: number): void {
    const forMs = nowMs - this.#lookedMs
    if (forMs < LIMITER.windowMs) return
    const idleMs = this.#idleMs()
    this.#share += Math.min(forMs / LIMITER.leisureMs, 1) * ((idleMs - this.#idleBeforeMs) / forMs - this.#share)
    this.#idled = idleMs - this.#idleBeforeMs > (forMs * LIMITER.leisureShare) / 2
    this.#lookedMs = nowMs
    this.#idleBeforeMs = idleMs
  }
}
