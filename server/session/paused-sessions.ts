/**
 * Round-robin resumption of sessions that flood a member faster than it can even reject. Node reads every connection in
 * each event-loop iteration, so each iteration would be longer than the last, and renewals and health checks wait for
 * several. Instead, only a few of these sessions are resumed per iteration, in the order in which they were paused.
 */
import type { Clock } from '../ports/index.js'
import { SESSION_LIMITS } from './limits.js'

export class PausedSessions {
  readonly #clock: Clock
  readonly #waiting: (() => void)[] = []

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Calls `resume` when it is the session's turn. */
  add(resume: () => void): void {
    if (this.#waiting.push(resume) === 1) this.#clock.soon(this.#resumeNext)
  }

  readonly #resumeNext = (): void => {
    const due = this.#waiting.splice(0, SESSION_LIMITS.resumesPerIteration)
    if (this.#waiting.length > 0) this.#clock.soon(this.#resumeNext)
    for (const resume of due) resume()
  }
}
