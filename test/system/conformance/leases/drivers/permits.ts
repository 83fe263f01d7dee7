/** A semaphore that serves its waiters in order. */

export class Permits {
  #free: number
  readonly #waiters: (() => void)[] = []

  constructor(count: number) {
    this.#free = count
  }

  async take(): Promise<void> {
    if (this.#free-- <= 0) await new Promise<void>((resolve) => this.#waiters.push(resolve))
  }

  release(): void {
    this.#free++
    this.#waiters.shift()?.()
  }
}
