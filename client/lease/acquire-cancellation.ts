/**
 * Requests that were given up while the cluster may still hold, queue or grant them. Each is cancelled, which also gives
 * back a grant that raced it, and counts as unanswered until the cancel is answered, over any number of connections.
 */

import { LIMITS, OP } from '@leasehold/protocol/core'
import { CallbackCall } from '../rpc/call.js'
import type { RequestDeps } from '../rpc/request.js'
import type { Timeline } from '../time/clocks.js'
import type { Mark } from '../time/validity.js'

const CANCEL_MS = 5_000
/** Older than this, a request is STALE wherever it turns up: nothing is left to cancel. */
const FORGET_MS = LIMITS.retentionMs + 60_000
const PENDING_MAX = 65_536

export interface AcquireCancellationDeps extends RequestDeps {
  readonly timeline: Timeline
}

interface PendingCancel {
  readonly seq: number
  readonly mark: Mark
  inFlight: boolean
}

export class AcquireCancellations {
  readonly #deps: AcquireCancellationDeps
  readonly #pending = new Map<number, PendingCancel>()

  constructor(deps: AcquireCancellationDeps) {
    this.#deps = deps
  }

  /** The request with this sequence number is given up, and an attempt of it was sent. */
  cancel(seq: number): void {
    const oldest = this.#pending.size >= PENDING_MAX ? this.#pending.values().next().value : undefined
    if (oldest !== undefined) this.#forget(oldest)
    const pending = { seq, mark: this.#deps.timeline.mark(), inFlight: false }
    this.#pending.set(seq, pending)
    this.#send(pending, true)
  }

  /** There is a new connection: tries again what an earlier one left without an answer. Keeps no process alive for it. */
  opened(): void {
    for (const pending of [...this.#pending.values()]) {
      if (pending.inFlight) continue
      if (this.#deps.timeline.leftMs(pending.mark, FORGET_MS) <= 0) this.#forget(pending)
      else this.#send(pending, false)
    }
  }

  #send(pending: PendingCancel, keepAlive: boolean): void {
    const { calls, clocks } = this.#deps
    pending.inFlight = true
    const failed = () => {
      pending.inFlight = false
    }
    const answered = () => this.#forget(pending)
    const call = new CallbackCall({ op: OP.cancelWait, keepAlive, fields: () => [pending.seq], answered, failed })
    calls.submit(call, clocks.monotonicMs() + CANCEL_MS)
  }

  #forget(pending: PendingCancel): void {
    if (!this.#pending.delete(pending.seq)) return
    this.#deps.session.answered(pending.seq)
  }
}
