/**
 * Sizes the prefetch buffer: the tokens kept on hand for `tryTake`, which cannot wait for a draw. The DemandEstimator
 * covers a steady high rate. The buffer covers rare calls and bursts: twice the largest recent burst, while calls keep
 * coming.
 */

/** Calls within this time count as one burst. Also the minimum time between refills. */
export const BURST_MS = 250
/** A burst is remembered for one to two times this long. After this long without a call, no buffer is kept. */
const WARM_MS = 30_000

interface Peak {
  tokens: number
  cost: number
}

export class PrefetchBuffer {
  /** Tokens requested in the current burst. `tryTake` updates it directly. */
  requested = 0
  /** The largest cost in the current burst. `tryTake` updates it directly. */
  largest = 0
  /** The largest buffer that the member last allowed. */
  allowed = Number.POSITIVE_INFINITY
  #current: Peak = { tokens: 0, cost: 0 }
  #previous: Peak = { tokens: 0, cost: 0 }
  #currentSinceMs = Number.NEGATIVE_INFINITY
  #usedMs = Number.NEGATIVE_INFINITY

  /** Ends the current burst. */
  measure(nowMs: number): void {
    if (this.requested === 0) return
    if (nowMs - this.#currentSinceMs >= WARM_MS) {
      this.#previous = this.isWarm(nowMs) ? this.#current : { tokens: 0, cost: 0 }
      this.#current = { tokens: 0, cost: 0 }
      this.#currentSinceMs = nowMs
    }
    const peak = this.#current
    peak.tokens = Math.max(peak.tokens, this.requested)
    peak.cost = Math.max(peak.cost, this.largest)
    this.requested = this.largest = 0
    this.#usedMs = nowMs
  }

  isWarm(nowMs: number): boolean {
    return nowMs - this.#usedMs < WARM_MS
  }

  /** Tokens to hold: enough for the burst that triggers a refill, and for one more until the refill arrives. */
  get target(): number {
    return 2 * Math.max(this.#current.tokens, this.#previous.tokens)
  }

  /** The largest recent cost. A smaller buffer would not cover it. */
  get cost(): number {
    return Math.max(this.#current.cost, this.#previous.cost)
  }
}
