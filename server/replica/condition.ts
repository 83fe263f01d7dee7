/** Waiting for the end of something within a member. Who waits looks again whenever anything has moved. */
import type { Clock } from '../ports/index.js'

export class Condition {
  readonly #clock: Clock
  #look: () => void = () => {}
  #over = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Something has moved. */
  tell(): void {
    this.#look()
  }

  /** Nobody waits any more. */
  end(): void {
    this.#over = true
    this.#look()
  }

  /** Resolves once this does not hold any more, or it is `untilMs`. One at a time. */
  async while(holds: () => boolean, untilMs: number): Promise<void> {
    const leftMs = () => untilMs - this.#clock.monotonicMs()
    const stop = leftMs() < Number.POSITIVE_INFINITY ? this.#clock.after(leftMs(), () => this.#look()) : () => {}
    while (!this.#over && holds() && leftMs() > 0) await new Promise<void>((resolve) => (this.#look = resolve))
    stop()
  }
}
