/**
 * Work that goes on under leases, by their tokens. A client that closes and gives back what it holds waits for it: whoever
 * were let in earlier would work beside it.
 */
export class ActiveWork {
  readonly #pieces = new Map<number, number>()
  readonly #whenLeft = new Map<number, () => void>()

  /** Leases that somebody waits for to be left. */
  get awaited(): number {
    return this.#whenLeft.size
  }

  enter(token: number): void {
    this.#pieces.set(token, (this.#pieces.get(token) ?? 0) + 1)
  }

  leave(token: number): void {
    const others = (this.#pieces.get(token) ?? 1) - 1
    if (others > 0) {
      this.#pieces.set(token, others)
      return
    }
    this.#pieces.delete(token)
    const left = this.#whenLeft.get(token)
    this.#whenLeft.delete(token)
    left?.()
  }

  /** Calls once no work goes on under this lease: at once, where none does. */
  whenLeft(token: number, then: () => void): void {
    if (this.#pieces.has(token)) this.#whenLeft.set(token, then)
    else then()
  }
}
