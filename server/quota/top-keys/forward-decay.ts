/**
 * Forward decay (Cormode, Shkapenyuk, Srivastava and Xu, 2009). Later events get exponentially larger weights, so
 * stored weights need no updates as time passes. Dividing one by the current factor gives the decayed sum of
 * w × 2^-(age / half-life), with age in whole milliseconds.
 */
export class ForwardDecay {
  /** The mean lifetime: a steady input of 1 per millisecond converges to this sum. */
  readonly meanMs: number
  #landmarkMs: number
  #nowMs: number
  #factor = 1

  constructor(halfLifeMs: number, nowMs: number) {
    this.meanMs = halfLifeMs / Math.LN2
    this.#landmarkMs = this.#nowMs = Math.floor(nowMs)
  }

  /** The weight of a unit event at `nowMs`. */
  factorAt(nowMs: number): number {
    const wholeMs = Math.floor(nowMs)
    if (wholeMs !== this.#nowMs) {
      this.#nowMs = wholeMs
      this.#factor = Math.exp((wholeMs - this.#landmarkMs) / this.meanMs)
    }
    return this.#factor
  }

  /** Moves the landmark if the factor has grown too large. Returns the divisor for all stored weights, or 1. */
  rebase(nowMs: number): number {
    const factor = this.factorAt(nowMs)
    if (factor < FACTOR_MAX) return 1
    this.#landmarkMs = this.#nowMs
    this.#factor = 1
    return factor
  }
}

/** Keeps stored weights far from the limits of floating-point precision. */
const FACTOR_MAX = 1e9
