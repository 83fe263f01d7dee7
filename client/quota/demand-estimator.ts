/** How much is asked for lately: so much of it is drawn in advance. */

/** What is asked for within this is drawn in advance. */
const PREFETCH_MS = 250
const MEASURE_MS = 20
/** Of what was measured lately, against what was known before. */
const SMOOTHING = 0.5

export class DemandEstimator {
  /** Tokens, since the last measurement. Whoever asks adds to it: it is on the hot path. */
  requested = 0
  /** With fewer at hand it is time to draw. */
  lowWatermark = 0
  #perMs = 0
  #measuredMs: number

  constructor(nowMs: number) {
    this.#measuredMs = nowMs
  }

  /** Tokens that are to be at hand. */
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
