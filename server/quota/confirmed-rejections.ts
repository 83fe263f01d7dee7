/**
 * Refusals for what a quota is. This member may not have applied yet what another one has acknowledged: so nobody hears that there is no such quota, or
 * that it never admits so much, before this member has caught up with everything that was acknowledged when he asked.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { Recipient, Replica } from '../replica/index.js'
import type { Answers } from './replies.js'
import type { Fault } from './validation.js'

interface Doubt {
  readonly to: Recipient
  readonly id: number
  readonly attempt: number
  /** Judges it once more, for good. */
  readonly again: () => void
}

export class ConfirmedRejections {
  readonly #replica: Replica
  readonly #answers: Answers
  /** Those who have come since the last barrier was asked for: they share the next one. */
  #doubts: Doubt[] = []
  #under = false

  constructor(replica: Replica, answers: Answers) {
    this.#replica = replica
    this.#answers = answers
  }

  /** `again`: null where it is certain. */
  refuse(
    { code, message, never }: Fault,
    to: Recipient,
    id: number,
    attempt: number,
    again: (() => void) | null,
  ): void {
    if (again === null || code === 'SHUTTING_DOWN' || code === 'UPGRADE_PENDING') {
      this.#answers.refuse(to, id, attempt, code, message, never)
      return
    }
    this.#doubts.push({ to, id, attempt, again })
    if (!this.#under) void this.#settle()
  }

  /** It is gone. */
  forget(to: Recipient): void {
    this.#doubts = this.#doubts.filter((doubt) => doubt.to !== to)
  }

  async #settle(): Promise<void> {
    this.#under = true
    while (this.#doubts.length > 0) {
      // Whoever asks within the same turn is there by now.
      await null
      const caughtUp = this.#replica.readBarrier()
      const asked = new Set(this.#doubts)
      const fault = await caughtUp.then(() => null, faultOf)
      const settled = this.#doubts.filter((doubt) => asked.has(doubt))
      this.#doubts = this.#doubts.filter((doubt) => !asked.has(doubt))
      this.#answers.outside = true
      for (const { to, id, attempt, again } of settled) {
        if (fault === null) again()
        else this.#answers.refuse(to, id, attempt, fault.code, fault.message)
      }
      this.#answers.outside = false
      this.#answers.flush()
    }
    this.#under = false
  }
}

function faultOf(error: unknown): Fault {
  if (error instanceof ProtocolError) return { code: error.code, message: error.message }
  throw error
}
