/** What keeps the process alive: requests whose callers wait, and whoever waits for what no request stands for. */
export class ProcessKeepAlive {
  readonly #hold: (on: boolean) => void
  readonly #awake = new Set<object>()
  #count = 0

  /** `hold`: told when the first one comes, and when the last one goes. */
  constructor(hold: (on: boolean) => void) {
    this.#hold = hold
  }

  /** Somebody waits for what members say by themselves. */
  get any(): boolean {
    return this.#awake.size > 0
  }

  enter(): void {
    if (this.#count++ === 0) this.#hold(true)
  }
  leave(): void {
    if (--this.#count === 0) this.#hold(false)
  }

  /** False where that is so already. */
  set(who: object, on: boolean): boolean {
    if (on === this.#awake.has(who)) return false
    if (on) this.#awake.add(who)
    else this.#awake.delete(who)
    on ? this.enter() : this.leave()
    return true
  }
}
