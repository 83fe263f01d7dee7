/** How much is asked for lately: so much of it is drawn in advance. */

/** What is asked for within this is drawn in advance. */
const AHEAD_MS = 250
const MEASURE_MS = 20
/** Of what was measured lately, against what was known before. */
const SHARE = 0.5

export class DemandEstimator {
  /** Tokens, since the last measurement. Whoever asks adds to it: it is on the hot path. */
  asked = 0
  /** With fewer at hand it is time to draw. */
  low = 0
  #perMs = 0
  #measuredMs: number

  constructor(nowMs: number) {
    this.#measuredMs = nowMs
  }

  /** Tokens that are to be at hand. */
  get ahead(): number {
    return Math.floor(this.#perMs * AHEAD_MS)
  }

  measure(nowMs: number): void {
    const elapsedMs = nowMs - this.#measuredMs
    if (elapsedMs < MEASURE_MS) return
    this.#perMs += SHARE * (this.asked / elapsedMs - this.#perMs)
    this.asked = 0
    this.#measuredMs = nowMs
    this.low = Math.floor((this.#perMs * AHEAD_MS) / 2)
  }
}
