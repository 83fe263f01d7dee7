/**
 * Cancels abandoned acquires that the cluster may have queued or granted. A cancel also releases a grant that raced
 * with it. The acquire's sequence number stays unanswered until the cancel gets a reply, across reconnects.
 */

import { encodeRequest, LEASE_OPS, LIMITS, OP } from '@leasehold/protocol/core'
import { CallbackCall } from '../rpc/call.js'
import type { RequestDeps } from '../rpc/request.js'
import type { Timeline } from '../time/clocks.js'
import type { Mark } from '../time/validity.js'

const CANCEL_MS = 5_000
/** The cluster rejects a request of this age as STALE, so there is nothing left to cancel. */
const FORGET_MS = LIMITS.retentionMs + 60_000
const RETRY_MS = 1_000
const PENDING_MAX = 65_536

export interface AcquireCancellationDeps extends RequestDeps {
  readonly timeline: Timeline
  readonly connections: { readonly open: boolean }
}

interface PendingCancel {
  readonly seq: number
  readonly mark: Mark
  inFlight: boolean
}

export class AcquireCancellations {
  readonly #deps: AcquireCancellationDeps
  readonly #pending = new Map<number, PendingCancel>()
  #retryScheduled = false

  constructor(deps: AcquireCancellationDeps) {
    this.#deps = deps
  }

  /** Cancels the acquire with this sequence number, of which at least one attempt was sent. */
  cancel(seq: number): void {
    const oldest = this.#pending.size >= PENDING_MAX ? this.#pending.values().next().value : undefined
    if (oldest !== undefined) this.#forget(oldest)
    const pending = { seq, mark: this.#deps.timeline.mark(), inFlight: false }
    this.#pending.set(seq, pending)
    this.#send(pending, true)
  }

  /** Resends, on a new connection, the cancels that got no reply. They do not keep the process alive. */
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
      this.#scheduleRetry()
    }
    const answered = () => this.#forget(pending)
    const fields = () => encodeRequest(LEASE_OPS.cancelWait, { key: pending.seq })
    const call = new CallbackCall({ op: OP.cancelWait, keepAlive, fields, answered, failed })
    calls.submit(call, clocks.monotonicMs() + CANCEL_MS)
  }

  /** A connection that stays open would otherwise never resend them. */
  #scheduleRetry(): void {
    const { clocks, connections } = this.#deps
    if (this.#retryScheduled || !connections.open) return
    this.#retryScheduled = true
    clocks.after(RETRY_MS, () => {
      this.#retryScheduled = false
      if (connections.open) this.opened()
    })
  }

  #forget(pending: PendingCancel): void {
    if (!this.#pending.delete(pending.seq)) return
    this.#deps.session.answered(pending.seq)
  }
}
