/**
 * In-flight cap for a heavy client during overload: as many writes as do not delay other principals. It is halved after
 * a window in which writes were delayed, and grows after any other. It must not stay tight on a member with spare
 * capacity, because the client's own rejections would keep the limiter overloaded.
 */
import { LIMITER } from '../limits.js'

export class HeavyClientCap {
  limit: number = LIMITER.inFlightMax
  /** Latency of the fastest write that has none of the heavy client's writes ahead of it. */
  #baselineMs = 0

  /** True if the cap is so low that even the cost of rejecting the heavy client delays the others. */
  get isTight(): boolean {
    return this.limit < LIMITER.inFlightMin
  }

  /** Call at the end of each window. `queued` is true if the limiter saw queueing delay in it. */
  update(fastestMs: number, meanMs: number, peakInFlight: number, queued: boolean): void {
    if (this.limit === LIMITER.heavyCapMin || fastestMs < this.#baselineMs) this.#baselineMs = fastestMs
    // Twice the baseline, because a write may have to wait for one flush before its own.
    const delayed = queued || meanMs > 2 * this.#baselineMs + LIMITER.heavyDelayMs
    this.limit = delayed
      ? Math.max(Math.min(this.limit, peakInFlight) / 2, LIMITER.heavyCapMin)
      : Math.min(this.limit * LIMITER.heavyCapGrowth, LIMITER.inFlightMax)
  }
}
