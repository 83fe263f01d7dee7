/** Reference count of what keeps the process alive: awaited requests, and waiters without one, such as a watch. */
export class ProcessKeepAlive {
  readonly #onChange: (on: boolean) => void
  /** Each waiter, and whether it is a stream, which has no end to wait for. */
  readonly #waiters = new Map<object, boolean>()
  #count = 0

  /** `onChange` is called when the count leaves 0 and when it returns to 0. */
  constructor(onChange: (on: boolean) => void) {
    this.#onChange = onChange
  }

  /** Whether there is a waiter that no request represents. */
  get hasWaiters(): boolean {
    return this.#waiters.size > 0
  }

  get hasWaitersBesidesStreams(): boolean {
    return [...this.#waiters.values()].includes(false)
  }

  enter(): void {
    if (this.#count++ === 0) this.#onChange(true)
  }
  leave(): void {
    if (--this.#count === 0) this.#onChange(false)
  }

  /** Adds or removes a waiter. Returns false if that changed nothing. */
  setWaiter(waiter: object, on: boolean, isStream: boolean): boolean {
    if (on === this.#waiters.has(waiter)) return false
    if (on) this.#waiters.set(waiter, isStream)
    else this.#waiters.delete(waiter)
    on ? this.enter() : this.leave()
    return true
  }
}
