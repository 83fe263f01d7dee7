/**
 * Makes a session's refusals cheap while the member refuses much. A write costs as much as dozens of them, so frames that were read together are answered
 * together; and the session of a greedy client, or of a flood, is not read for a moment after it was refused. Must never hold anything back at a member that refuses little.
 */
import type { Intake } from '../intake/index.js'
import { SESSION_LIMITS } from './limits.js'
import type { PausedSessions } from './paused-sessions.js'

export class RejectionBatcher {
  readonly #intake: Intake
  readonly #goOn: () => void
  readonly #rests: PausedSessions
  #greedyBefore = 0
  /** As of the first of the frames that were read together. */
  #refusedBefore = 0
  /** Answers are not to be sent yet. */
  gathers = false
  /** The session is not to be read. */
  rests = false

  /** `goOn`: one of the two has ended. */
  constructor(intake: Intake, rests: PausedSessions, goOn: () => void) {
    this.#intake = intake
    this.#rests = rests
    this.#goOn = goOn
  }

  beforeFrame(): void {
    const { limiter: gate, clock } = this.#intake
    this.#greedyBefore = gate.heavyRejected
    if (this.gathers || !gate.rejectingHeavily) return
    this.gathers = true
    this.#refusedBefore = gate.rejected
    clock.next(() => {
      this.gathers = false
      this.#goOn()
    })
  }

  afterFrame(): void {
    const { limiter: gate, clock } = this.#intake
    if (!this.gathers || this.rests) return
    const { heavyClientPauseMs: restMs, floodRejections: floodRefusals, floodStallMs: floodStillMs } = SESSION_LIMITS
    const floods = gate.rejected - this.#refusedBefore >= floodRefusals
    if (gate.heavyRejected > this.#greedyBefore) clock.after(restMs, this.#rested)
    else if (floods && gate.stalledForMs(clock.monotonicMs()) >= floodStillMs) this.#rests.add(this.#rested)
    else return
    this.rests = true
  }

  readonly #rested = (): void => {
    this.rests = false
    this.#goOn()
  }
}
