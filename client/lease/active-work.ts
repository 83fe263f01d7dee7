/**
 * Work that goes on under leases, by their tokens. A client that closes and gives back what it holds waits for it: whoever
 * were let in earlier would work beside it.
 */
export class ActiveWork {
  readonly #counts = new Map<number, number>()
  readonly #onIdle = new Map<number, () => void>()

  /** Leases that somebody waits for to be left. */
  get awaited(): number {
    return this.#onIdle.size
  }

  enter(token: number): void {
    this.#counts.set(token, (this.#counts.get(token) ?? 0) + 1)
  }

  leave(token: number): void {
    const others = (this.#counts.get(token) ?? 1) - 1
    if (others > 0) {
      this.#counts.set(token, others)
      return
    }
    this.#counts.delete(token)
    const onIdle = this.#onIdle.get(token)
    this.#onIdle.delete(token)
    onIdle?.()
  }

  /** Calls once no work goes on under this lease: at once, where none does. */
  whenIdle(token: number, callback: () => void): void {
    if (this.#counts.has(token)) this.#onIdle.set(token, callback)
    else callback()
  }
}
