/**
 * Makes a session's rejections cheap under overload. One socket write costs as much as dozens of rejections, so frames
 * that were read together are answered together. The session of a heavy client or of a flood is also paused briefly
 * after a rejection. Nothing is delayed on a member that rejects little.
 */

import type { Clock } from '../../ports/index.js'
import type { Intake } from '../intake/index.js'
import { SESSION_LIMITS } from './limits.js'

export class RejectionBatcher {
  readonly #intake: Intake
  readonly #onResume: () => void
  readonly #pausedSessions: PausedSessions
  #heavyRejectedBefore = 0
  /** The limiter's rejection count before the first of the frames that were read together. */
  #rejectedBefore = 0
  /** True while replies must be buffered. */
  batching = false
  /** True while the session must not be read. */
  paused = false

  /** `onResume` is called whenever `batching` or `paused` becomes false. */
  constructor(intake: Intake, pausedSessions: PausedSessions, onResume: () => void) {
    this.#intake = intake
    this.#pausedSessions = pausedSessions
    this.#onResume = onResume
  }

  beforeFrame(): void {
    const { limiter, clock } = this.#intake
    this.#heavyRejectedBefore = limiter.heavyRejected
    if (this.batching || !limiter.rejectingHeavily) return
    this.batching = true
    this.#rejectedBefore = limiter.rejected
    clock.next(() => {
      this.batching = false
      this.#onResume()
    })
  }

  afterFrame(): void {
    const { limiter, clock } = this.#intake
    if (!this.batching || this.paused) return
    const { heavyClientPauseMs, floodRejections, floodStallMs } = SESSION_LIMITS
    const flooding = limiter.rejected - this.#rejectedBefore >= floodRejections
    if (limiter.heavyRejected > this.#heavyRejectedBefore) clock.after(heavyClientPauseMs, this.#resume)
    else if (flooding && limiter.stalledForMs(clock.monotonicMs()) >= floodStallMs)
      this.#pausedSessions.add(this.#resume)
    else return
    this.paused = true
  }

  readonly #resume = (): void => {
    this.paused = false
    this.#onResume()
  }
}

/**
 * Round-robin resumption of sessions that flood a member faster than it can even reject. Node reads every connection in
 * each event-loop iteration, so each iteration would be longer than the last, and renewals and health checks wait for
 * several. Instead, only a few of these sessions are resumed per iteration, in the order in which they were paused.
 */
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
