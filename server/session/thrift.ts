/**
 * Makes a session's refusals cheap while the member refuses much. A write costs as much as dozens of them, so frames that were read together are answered
 * together; and the session of a greedy client is not read for a moment after it was refused. Must never hold anything back at a member that refuses little.
 */
import type { Intake } from '../intake/index.js'
import { SESSION_LIMITS } from './limits.js'

export class Thrift {
  readonly #intake: Intake
  readonly #goOn: () => void
  #greedyBefore = 0
  /** Answers are not to be sent yet. */
  gathers = false
  /** The session is not to be read. */
  rests = false

  /** `goOn`: one of the two has ended. */
  constructor(intake: Intake, goOn: () => void) {
    this.#intake = intake
    this.#goOn = goOn
  }

  beforeFrame(): void {
    const { gate, clock } = this.#intake
    this.#greedyBefore = gate.greedyRefused
    if (this.gathers || !gate.pressed) return
    this.gathers = true
    clock.next(() => {
      this.gathers = false
      this.#goOn()
    })
  }

  afterFrame(): void {
    const { gate, clock } = this.#intake
    if (!this.gathers || this.rests || gate.greedyRefused === this.#greedyBefore) return
    this.rests = true
    clock.after(SESSION_LIMITS.restMs, () => {
      this.rests = false
      this.#goOn()
    })
  }
}
