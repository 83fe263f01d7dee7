/**
 * Counts running work per fencing token. `close({ release: true })` waits for it before it releases a lease, because
 * the next holder would otherwise overlap with that work.
 */
export class ActiveWork {
  readonly #counts = new Map<number, number>()
  readonly #onIdle = new Map<number, () => void>()

  /** The number of leases with a pending `whenIdle` callback. */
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

  /** Calls `callback` once no work is running under this lease, immediately if there is none. */
  whenIdle(token: number, callback: () => void): void {
    if (this.#counts.has(token)) this.#onIdle.set(token, callback)
    else callback()
  }
}
