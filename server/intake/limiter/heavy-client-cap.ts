/**
 * How much a greedy principal may have on its way while the gate is pressed: what the others do not feel. The leash is halved after a window in which
 * changes waited, and is let out after any other. Must never stay short at a member that has room: the principal's own refusals keep the gate pressed.
 */
import { LIMITER } from '../limits.js'

export class HeavyClientCap {
  length: number = LIMITER.inFlightMax
  /** What the quickest change takes that has no greedy one in front of it. */
  #aloneMs = 0

  /** Even refusals are felt then. */
  get short(): boolean {
    return this.length < LIMITER.inFlightMin
  }

  /** A window has ended, with at `most` so many on their way. `queued`: the gate has seen a queue in it. */
  follow(quickestMs: number, meanMs: number, most: number, queued: boolean): void {
    if (this.length === LIMITER.leashMin || quickestMs < this.#aloneMs) this.#aloneMs = quickestMs
    // A change may have to wait for one write before its own.
    const felt = queued || meanMs > 2 * this.#aloneMs + LIMITER.greedyMs
    this.length = felt
      ? Math.max(Math.min(this.length, most) / 2, LIMITER.leashMin)
      : Math.min(this.length * LIMITER.leashGrowth, LIMITER.inFlightMax)
  }
}
