/**
 * Sessions that flood a member which cannot even keep up with refusing. Node reads all connections in each turn of its loop, so each turn would be longer
 * than the one before, and renewals and probes wait for several. Of these sessions a few are read again in each turn, in the order in which they came.
 */
import type { Clock } from '../ports/index.js'
import { SESSION_LIMITS } from './limits.js'

export class PausedSessions {
  readonly #clock: Clock
  readonly #waiting: (() => void)[] = []

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** `over` is called when the session's turn has come. */
  add(over: () => void): void {
    if (this.#waiting.push(over) === 1) this.#clock.soon(this.#turn)
  }

  readonly #turn = (): void => {
    const due = this.#waiting.splice(0, SESSION_LIMITS.resumesPerIteration)
    if (this.#waiting.length > 0) this.#clock.soon(this.#turn)
    for (const over of due) over()
  }
}
