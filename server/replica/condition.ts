/** A condition variable for one waiter at a time, with a deadline. */
import type { Clock } from '../ports/index.js'

export class Condition {
  readonly #clock: Clock
  #wake: () => void = () => {}
  #closed = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Makes the waiter check its predicate again. */
  notify(): void {
    this.#wake()
  }

  /** Ends the current wait and all future ones. */
  close(): void {
    this.#closed = true
    this.#wake()
  }

  /** Resolves once `holds` returns false, or at `untilMs`. */
  async waitWhile(holds: () => boolean, untilMs: number): Promise<void> {
    const leftMs = () => untilMs - this.#clock.monotonicMs()
    const stop = leftMs() < Number.POSITIVE_INFINITY ? this.#clock.after(leftMs(), () => this.#wake()) : () => {}
    while (!this.#closed && holds() && leftMs() > 0) await new Promise<void>((resolve) => (this.#wake = resolve))
    stop()
  }
}
