/** Reference count of what keeps the process alive: awaited requests, and waiters without one, such as a watch. */
export class ProcessKeepAlive {
  readonly #onChange: (on: boolean) => void
  readonly #waiters = new Set<object>()
  #count = 0

  /** `onChange` is called when the count leaves 0 and when it returns to 0. */
  constructor(onChange: (on: boolean) => void) {
    this.#onChange = onChange
  }

  /** Whether there is a waiter that no request represents. */
  get hasWaiters(): boolean {
    return this.#waiters.size > 0
  }

  enter(): void {
    if (this.#count++ === 0) this.#onChange(true)
  }
  leave(): void {
    if (--this.#count === 0) this.#onChange(false)
  }

  /** Adds or removes a waiter. Returns false if that changed nothing. */
  setWaiter(waiter: object, on: boolean): boolean {
    if (on === this.#waiters.has(waiter)) return false
    if (on) this.#waiters.add(waiter)
    else this.#waiters.delete(waiter)
    on ? this.enter() : this.leave()
    return true
  }
}
