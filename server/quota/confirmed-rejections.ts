/**
 * Confirms validation errors with a read barrier before they are sent. This member may not yet have applied a change
 * that another member acknowledged. So it reports "no such quota" or "cost too large" only after it has caught up with
 * everything that was committed when the request arrived.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { Recipient, Replica } from '../replica/index.js'
import type { Answers } from './replies.js'
import type { Fault } from './validation.js'

interface Doubt {
  readonly to: Recipient
  readonly id: number
  readonly attempt: number
  /** Runs the request again after the barrier. That result is final. */
  readonly again: () => void
}

export class ConfirmedRejections {
  readonly #replica: Replica
  readonly #replies: Answers
  /** Requests that wait for a barrier. Those that arrive while one is in flight share the next. */
  #unconfirmed: Doubt[] = []
  #confirming = false

  constructor(replica: Replica, answers: Answers) {
    this.#replica = replica
    this.#replies = answers
  }

  /** Rejects the request now if `retry` is null or a barrier cannot help. Otherwise calls `retry` after a barrier. */
  refuse(
    { code, message, never }: Fault,
    to: Recipient,
    id: number,
    attempt: number,
    again: (() => void) | null,
  ): void {
    if (again === null || code === 'SHUTTING_DOWN' || code === 'UPGRADE_PENDING') {
      this.#replies.refuse(to, id, attempt, code, message, never)
      return
    }
    this.#unconfirmed.push({ to, id, attempt, again })
    if (!this.#confirming) void this.#confirm()
  }

  /** Drops the requests of a recipient that has disconnected. */
  forget(to: Recipient): void {
    this.#unconfirmed = this.#unconfirmed.filter((doubt) => doubt.to !== to)
  }

  async #confirm(): Promise<void> {
    this.#confirming = true
    while (this.#unconfirmed.length > 0) {
      // Lets the other requests of the current synchronous run share the barrier.
      await null
      const caughtUp = this.#replica.readBarrier()
      const asked = new Set(this.#unconfirmed)
      const fault = await caughtUp.then(() => null, faultOf)
      const settled = this.#unconfirmed.filter((doubt) => asked.has(doubt))
      this.#unconfirmed = this.#unconfirmed.filter((doubt) => !asked.has(doubt))
      this.#replies.outside = true
      for (const { to, id, attempt, again } of settled) {
        if (fault === null) again()
        else this.#replies.refuse(to, id, attempt, fault.code, fault.message)
      }
      this.#replies.outside = false
      this.#replies.flush()
    }
    this.#confirming = false
  }
}

function faultOf(error: unknown): Fault {
  if (error instanceof ProtocolError) return { code: error.code, message: error.message }
  throw error
}
