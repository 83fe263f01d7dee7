/**
 * Confirms validation errors with a read barrier before they are sent. This member may not yet have applied a change
 * that another member acknowledged. So it reports "no such quota" or "cost too large" only after it has caught up with
 * everything that was committed when the request arrived.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { Recipient, Replica } from '../replica/index.js'
import type { QuotaReplies, Rejection, ReplyTarget } from './replies.js'

interface Unconfirmed {
  readonly target: ReplyTarget
  /** Runs the request again after the barrier. That result is final. */
  readonly retry: () => void
  /** Called instead if the barrier fails. */
  readonly fail: (failure: Rejection) => void
}

export class ConfirmedRejections {
  readonly #replica: Replica
  readonly #replies: QuotaReplies
  /** Requests that wait for a barrier. Those that arrive while one is in flight share the next. */
  #unconfirmed: Unconfirmed[] = []
  #confirming = false

  constructor(replica: Replica, replies: QuotaReplies) {
    this.#replica = replica
    this.#replies = replies
  }

  /** Rejects the request now if `retry` is null or a barrier cannot help. Otherwise calls `retry` after a barrier. */
  reject(target: ReplyTarget, rejection: Rejection, retry: (() => void) | null): void {
    if (retry === null || rejection.code === 'SHUTTING_DOWN' || rejection.code === 'UPGRADE_PENDING') {
      this.#replies.reject(target, rejection)
      return
    }
    this.confirm(target, retry, (failure) => this.#replies.reject(target, failure))
  }

  /** Calls `retry` after a barrier, or `fail` if there is none. Their replies are flushed. */
  confirm(target: ReplyTarget, retry: () => void, fail: Unconfirmed['fail']): void {
    this.#unconfirmed.push({ target, retry, fail })
    if (!this.#confirming) void this.#confirm()
  }

  /** Drops the requests of a recipient that has disconnected, or only the one with this ID. */
  forget(to: Recipient, id?: number): void {
    this.#unconfirmed = this.#unconfirmed.filter(({ target }) => target.to !== to || target.id !== (id ?? target.id))
  }

  async #confirm(): Promise<void> {
    this.#confirming = true
    while (this.#unconfirmed.length > 0) {
      // Lets the other requests of the current synchronous run share the barrier.
      await null
      const caughtUp = this.#replica.readBarrier()
      const batch = new Set(this.#unconfirmed)
      const failure = await caughtUp.then(() => null, toRejection)
      const confirmed = this.#unconfirmed.filter((request) => batch.has(request))
      this.#unconfirmed = this.#unconfirmed.filter((request) => !batch.has(request))
      this.#replies.batch(() => {
        for (const { retry, fail } of confirmed) {
          if (failure === null) retry()
          else fail(failure)
        }
      })
    }
    this.#confirming = false
  }
}

function toRejection(error: unknown): Rejection {
  if (error instanceof ProtocolError) return { code: error.code, message: error.message }
  throw error
}
