/** How much of a load was served, moment by moment, and when it was as much as before again. Pure: times are the caller's. */

/** Fine enough to say when it was. */
const WINDOW_MS = 100
/** What is served of an even load in so many stretches in a row is no chance. */
const STRETCHES = 3

export class Goodput {
  readonly #fromMs: number
  readonly #served: Uint32Array

  /** For units that are to begin from `fromMs` on, and before `untilMs`. */
  constructor(fromMs: number, untilMs: number) {
    this.#fromMs = fromMs
    this.#served = new Uint32Array(Math.ceil((untilMs - fromMs) / WINDOW_MS) + 1)
  }

  /** A unit was served that was to begin at this moment. */
  count(intendedMs: number): void {
    this.#served[this.#windowOf(intendedMs)]!++
  }

  #windowOf(atMs: number): number {
    return Math.min(this.#served.length - 1, Math.max(0, Math.floor((atMs - this.#fromMs) / WINDOW_MS)))
  }

  /** In whole windows: the one that `fromMs` is in counts, the one of `untilMs` does not. */
  perS(fromMs: number, untilMs: number): number {
    const [first, end] = [this.#windowOf(fromMs), this.#windowOf(untilMs)]
    const sum = this.#served.subarray(first, end).reduce((a, b) => a + b, 0)
    return (sum * 1_000) / (Math.max(1, end - first) * WINDOW_MS)
  }

  /** For a picture: each stretch's goodput at its middle, in seconds from the beginning. */
  curve(stretchMs: number): [atS: number, perS: number][] {
    const count = Math.floor(((this.#served.length - 1) * WINDOW_MS) / stretchMs)
    return Array.from({ length: count }, (_, i) => {
      const fromMs = this.#fromMs + i * stretchMs
      return [((i + 0.5) * stretchMs) / 1_000, this.perS(fromMs, fromMs + stretchMs)]
    })
  }

  /**
   * How long after `sinceMs` so many a second were served again: in each of three stretches in a row, and on the whole from then on. Where that never was, all the
   * time until `untilMs`.
   */
  backAfterMs(perS: number, sinceMs: number, untilMs: number, stretchMs: number): number {
    for (let atMs = sinceMs; atMs + STRETCHES * stretchMs <= untilMs; atMs += WINDOW_MS) {
      const well = (_: unknown, i: number) => this.perS(atMs + i * stretchMs, atMs + (i + 1) * stretchMs) >= perS
      if (this.perS(atMs, untilMs) >= perS && Array.from({ length: STRETCHES }, well).every(Boolean))
        return atMs - sinceMs
    }
    return untilMs - sinceMs
  }
}
