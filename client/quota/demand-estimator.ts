/** Estimates the recent rate of takes with an exponential moving average, to size the prefetch. */

/** A prefetch covers this much time at the estimated rate. */
const PREFETCH_MS = 250
const MEASURE_MS = 20
/** The weight of the newest sample. */
const SMOOTHING = 0.5

export class DemandEstimator {
  /** Tokens requested since the last sample. Callers add to it directly, because that is on the hot path. */
  requested = 0
  /** A prefetch starts when fewer tokens than this are left. */
  lowWatermark = 0
  /** When the tokens last ran low or out. */
  lowMs = Number.NEGATIVE_INFINITY
  #perMs = 0
  #measuredMs: number

  constructor(nowMs: number) {
    this.#measuredMs = nowMs
  }

  /** The number of tokens to have on hand. */
  get prefetch(): number {
    return Math.floor(this.#perMs * PREFETCH_MS)
  }

  measure(nowMs: number): void {
    const elapsedMs = nowMs - this.#measuredMs
    if (elapsedMs < MEASURE_MS) return
    this.#perMs += SMOOTHING * (this.requested / elapsedMs - this.#perMs)
    this.requested = 0
    this.#measuredMs = nowMs
    this.lowWatermark = Math.floor((this.#perMs * PREFETCH_MS) / 2)
  }
}
