/** Tracks goodput over time, and finds when it recovered. The caller supplies all times. */

/** Time resolution. */
const WINDOW_MS = 100
/** Recovery needs this many consecutive good intervals, to rule out chance. */
const RECOVERY_INTERVALS = 3

export class Goodput {
  readonly #fromMs: number
  readonly #served: Uint32Array

  /** Covers the units scheduled in [fromMs, untilMs). */
  constructor(fromMs: number, untilMs: number) {
    this.#fromMs = fromMs
    this.#served = new Uint32Array(Math.ceil((untilMs - fromMs) / WINDOW_MS) + 1)
  }

  /** Counts a served unit at its scheduled start time. */
  count(intendedMs: number): void {
    this.#served[this.#windowOf(intendedMs)]!++
  }

  #windowOf(atMs: number): number {
    return Math.min(this.#served.length - 1, Math.max(0, Math.floor((atMs - this.#fromMs) / WINDOW_MS)))
  }

  /** Goodput over whole windows: includes the window of `fromMs`, excludes that of `untilMs`. */
  perS(fromMs: number, untilMs: number): number {
    const [first, end] = [this.#windowOf(fromMs), this.#windowOf(untilMs)]
    const sum = this.#served.subarray(first, end).reduce((a, b) => a + b, 0)
    return (sum * 1_000) / (Math.max(1, end - first) * WINDOW_MS)
  }

  /** Chart points: the goodput of each interval, at its midpoint in seconds from the start. */
  curve(intervalMs: number): [atS: number, perS: number][] {
    const count = Math.floor(((this.#served.length - 1) * WINDOW_MS) / intervalMs)
    return Array.from({ length: count }, (_, i) => {
      const fromMs = this.#fromMs + i * intervalMs
      return [((i + 0.5) * intervalMs) / 1_000, this.perS(fromMs, fromMs + intervalMs)]
    })
  }

  /**
   * Time from `sinceMs` until goodput is at least `perS` again, both in each of three consecutive intervals and on
   * average from then on. Returns the whole time to `untilMs` if it never is.
   */
  recoveryMs(perS: number, sinceMs: number, untilMs: number, intervalMs: number): number {
    for (let atMs = sinceMs; atMs + RECOVERY_INTERVALS * intervalMs <= untilMs; atMs += WINDOW_MS) {
      const isGood = (_: unknown, i: number) => this.perS(atMs + i * intervalMs, atMs + (i + 1) * intervalMs) >= perS
      if (this.perS(atMs, untilMs) >= perS && Array.from({ length: RECOVERY_INTERVALS }, isGood).every(Boolean))
        return atMs - sinceMs
    }
    return untilMs - sinceMs
  }
}
