/** What keeps the process alive: requests whose callers wait, and whoever waits for what no request stands for. */
export class ProcessKeepAlive {
  readonly #onChange: (on: boolean) => void
  readonly #waiters = new Set<object>()
  #count = 0

  /** `hold`: told when the first one comes, and when the last one goes. */
  constructor(onChange: (on: boolean) => void) {
    this.#onChange = onChange
  }

  /** Somebody waits for what members say by themselves. */
  get hasWaiters(): boolean {
    return this.#waiters.size > 0
  }

  enter(): void {
    if (this.#count++ === 0) this.#onChange(true)
  }
  leave(): void {
    if (--this.#count === 0) this.#onChange(false)
  }

  /** False where that is so already. */
  setWaiter(waiter: object, on: boolean): boolean {
    if (on === this.#waiters.has(waiter)) return false
    if (on) this.#waiters.add(waiter)
    else this.#waiters.delete(waiter)
    on ? this.enter() : this.leave()
    return true
  }
}
