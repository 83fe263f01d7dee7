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
const OWED_MAX = 65_536

export interface AcquireCancellationDeps extends RequestDeps {
  readonly timeline: Timeline
}

interface Owed {
  readonly seq: number
  readonly mark: Mark
  underWay: boolean
}

export class Cancels {
  readonly #deps: AcquireCancellationDeps
  readonly #owed = new Map<number, Owed>()

  constructor(deps: AcquireCancellationDeps) {
    this.#deps = deps
  }

  /** The request with this sequence number is given up, and an attempt of it was sent. */
  giveUp(seq: number): void {
    const oldest = this.#owed.size >= OWED_MAX ? this.#owed.values().next().value : undefined
    if (oldest !== undefined) this.#forget(oldest)
    const owed = { seq, mark: this.#deps.timeline.mark(), underWay: false }
    this.#owed.set(seq, owed)
    this.#send(owed, true)
  }

  /** There is a new connection: tries again what an earlier one left without an answer. Keeps no process alive for it. */
  opened(): void {
    for (const owed of [...this.#owed.values()]) {
      if (owed.underWay) continue
      if (this.#deps.timeline.leftMs(owed.mark, FORGET_MS) <= 0) this.#forget(owed)
      else this.#send(owed, false)
    }
  }

  #send(owed: Owed, holds: boolean): void {
    const { calls, clocks } = this.#deps
    owed.underWay = true
    const failed = () => {
      owed.underWay = false
    }
    const answered = () => this.#forget(owed)
    const call = new CallbackCall({ op: OP.cancelWait, holds, fields: () => [owed.seq], answered, failed })
    calls.submit(call, clocks.monotonicMs() + CANCEL_MS)
  }

  #forget(owed: Owed): void {
    if (!this.#owed.delete(owed.seq)) return
    this.#deps.session.answered(owed.seq)
  }
}
