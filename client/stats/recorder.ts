/**
 * Keeps a client's counters and publishes its diagnostic events. A counter costs one addition, and a channel without
 * subscribers one check. No event object is created unless there is a subscriber.
 */

import { type ErrorCode, errorOfWire, OFFERED, OK, type Op, opName } from '@leasehold/protocol/core'
import type { Clocks } from '../time/clocks.js'
import type { Channels, ConnectionEvent, LeaseChange } from './types.js'

/** The fields of a call that events report. */
export interface RecordedCall {
  readonly op: Op
  readonly attempt: number
  readonly rejection: { readonly code: ErrorCode } | null
  startedMs: number
}

/** The hit and miss counts of one cache. */
export class CacheCounts {
  hits = 0
  misses = 0
}

export class StatsRecorder {
  readonly #client: string
  readonly #clocks: Clocks
  readonly #channels: Channels | undefined
  requests = 0
  attempts = 0
  retries = 0
  heldBack = 0
  /** Connections that completed the handshake. */
  opened = 0
  /** Connections that could not be established, or were lost. */
  failed = 0
  readonly refusals: Partial<Record<ErrorCode, number>> = {}
  readonly leases = new CacheCounts()
  readonly shards = new CacheCounts()

  constructor(client: string, clocks: Clocks, channels: Channels | undefined) {
    this.#client = client
    this.#clocks = clocks
    this.#channels = channels
  }

  /** Records that an attempt was sent. */
  sent(call: RecordedCall): void {
    this.attempts++
    if (call.attempt === 1) return
    this.retries++
    const retry = this.#channels?.retry
    if (!retry?.hasSubscribers) return
    const { attempt, rejection } = call
    retry.publish({ client: this.#client, request: opName(call.op), attempt, reason: rejection?.code ?? 'UNREACHABLE' })
  }

  /** Records that a call was submitted, whether or not there is a connection. */
  started(call: RecordedCall): void {
    this.requests++
    if (this.#channels?.request.hasSubscribers) call.startedMs = this.#clocks.monotonicMs()
  }

  /** Records that a member rejected an attempt. */
  rejected(code: ErrorCode): void {
    this.refusals[code] = (this.refusals[code] ?? 0) + 1
  }

  /** Records a call's result. `code` is the wire code. */
  answered(call: RecordedCall, code: number): void {
    if (this.#channels?.request.hasSubscribers)
      this.#publishEnd(call, code === OK || code === OFFERED ? 'ok' : errorOfWire(code))
  }

  /** Records that a call ended without a result. */
  abandoned(call: RecordedCall, outcome: ErrorCode): void {
    if (this.#channels?.request.hasSubscribers) this.#publishEnd(call, outcome)
  }

  connection(event: Omit<ConnectionEvent, 'client'>): void {
    if (event.state === 'open') this.opened++
    else this.failed++
    const connection = this.#channels?.connection
    if (connection?.hasSubscribers) connection.publish({ client: this.#client, ...event })
  }

  lease({ name, token }: { readonly name: string; readonly token: number }, state: LeaseChange['state']): void {
    const lease = this.#channels?.lease
    if (lease?.hasSubscribers) lease.publish({ client: this.#client, name, token, state })
  }

  #publishEnd(call: RecordedCall, outcome: ErrorCode | 'ok'): void {
    const { attempt: attempts, startedMs } = call
    // The start time is unknown if the first subscriber arrived after the call began.
    const durationMs = startedMs === 0 ? 0 : this.#clocks.monotonicMs() - startedMs
    this.#channels?.request.publish({ client: this.#client, request: opName(call.op), outcome, attempts, durationMs })
  }
}
