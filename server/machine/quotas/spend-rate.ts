/**
 * Estimates how fast a quota's tokens are spent, with a sliding window counter in cluster time. It is only for
 * display: it is not stored, no command reads it, and it starts from zero when a member restarts or loads a snapshot.
 */
const WINDOW_MS = 10_000

export class SpendRate {
  #window = 0
  #current = 0
  #previous = 0

  add(tokens: number, nowMs: number): void {
    this.#advance(nowMs)
    this.#current += tokens
  }

  /** The average of the last window, assuming that the tokens of the previous one were spent evenly. */
  perS(nowMs: number): number {
    this.#advance(nowMs)
    const overlap = 1 - (nowMs % WINDOW_MS) / WINDOW_MS
    return ((this.#current + this.#previous * overlap) * 1_000) / WINDOW_MS
  }

  #advance(nowMs: number): void {
    const window = Math.floor(nowMs / WINDOW_MS)
    if (window === this.#window) return
    this.#previous = window === this.#window + 1 ? this.#current : 0
    this.#current = 0
    this.#window = window
  }
}
