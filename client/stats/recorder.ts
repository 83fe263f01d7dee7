/**
 * What a client has done, in numbers, and what it does, for whoever subscribes to its channels. A number costs an addition, and a channel without a subscriber
 * one look: nothing is made for nobody.
 */

import { type ErrorCode, errorOfWire, OFFERED, OK, OP, type Op } from '@leasehold/protocol/core'
import type { Clocks } from '../time/clocks.js'
import type { Channel, Channels, ConnectionEvent, LeaseChange } from './types.js'

const NULL_CHANNEL: Channel<unknown> = { hasSubscribers: false, publish() {} }
const NULL_CHANNELS: Channels = {
  request: NULL_CHANNEL,
  retry: NULL_CHANNEL,
  connection: NULL_CHANNEL,
  lease: NULL_CHANNEL,
}

/** Made when first needed. */
let names: ReadonlyMap<Op, string> | null = null

function opName(op: Op): string {
  names ??= new Map(Object.entries(OP).map(([name, number]) => [number, name]))
  return names.get(op)!
}

/** The fields of a call that events report. */
export interface RecordedCall {
  readonly op: Op
  readonly attempt: number
  readonly rejection: { readonly code: ErrorCode } | null
  startedMs: number
}

/** Of one cache. */
export class CacheCounts {
  hits = 0
  misses = 0
}

export class StatsRecorder {
  readonly #client: string
  readonly #clocks: Clocks
  readonly #channels: Channels
  requests = 0
  attempts = 0
  retries = 0
  heldBack = 0
  /** Connections that greeted, and those that failed or broke. */
  opened = 0
  failed = 0
  readonly refusals: Partial<Record<ErrorCode, number>> = {}
  readonly leases = new CacheCounts()
  readonly shards = new CacheCounts()

  constructor(client: string, clocks: Clocks, channels = NULL_CHANNELS) {
    this.#client = client
    this.#clocks = clocks
    this.#channels = channels
  }

  /** An attempt leaves. */
  sent(call: RecordedCall): void {
    this.attempts++
    if (call.attempt === 1) return
    this.retries++
    const { retry } = this.#channels
    if (!retry.hasSubscribers) return
    const { attempt, rejection } = call
    retry.publish({ client: this.#client, request: opName(call.op), attempt, reason: rejection?.code ?? 'UNREACHABLE' })
  }

  /** A request begins, whether or not there is somebody to send it to. */
  started(call: RecordedCall): void {
    this.requests++
    if (this.#channels.request.hasSubscribers) call.startedMs = this.#clocks.monotonicMs()
  }

  /** A member has refused an attempt. */
  rejected(code: ErrorCode): void {
    this.refusals[code] = (this.refusals[code] ?? 0) + 1
  }

  /** A request has its outcome. `code`: of the wire. */
  answered(call: RecordedCall, code: number): void {
    if (this.#channels.request.hasSubscribers)
      this.#publishEnd(call, code === OK || code === OFFERED ? 'ok' : errorOfWire(code))
  }

  /** There will be none. */
  abandoned(call: RecordedCall, outcome: ErrorCode): void {
    if (this.#channels.request.hasSubscribers) this.#publishEnd(call, outcome)
  }

  connection(event: Omit<ConnectionEvent, 'client'>): void {
    if (event.state === 'open') this.opened++
    else this.failed++
    const { connection } = this.#channels
    if (connection.hasSubscribers) connection.publish({ client: this.#client, ...event })
  }

  lease({ name, token }: { readonly name: string; readonly token: number }, state: LeaseChange['state']): void {
    const { lease } = this.#channels
    if (lease.hasSubscribers) lease.publish({ client: this.#client, name, token, state })
  }

  #publishEnd(call: RecordedCall, outcome: ErrorCode | 'ok'): void {
    const { attempt: attempts, startedMs } = call
    // Who listens only now does not know when it began.
    const durationMs = startedMs === 0 ? 0 : this.#clocks.monotonicMs() - startedMs
    this.#channels.request.publish({ client: this.#client, request: opName(call.op), outcome, attempts, durationMs })
  }
}
