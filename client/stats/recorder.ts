/**
 * What a client has done, in numbers, and what it does, for whoever subscribes to its channels. A number costs an addition, and a channel without a subscriber
 * one look: nothing is made for nobody.
 */

import { type ErrorCode, errorOfWire, OFFERED, OK, OP, type Op } from '@leasehold/protocol/core'
import type { Clocks } from '../time/clocks.js'
import type { Channel, Channels, ConnectionEvent, LeaseChange } from './types.js'

const NOBODY: Channel<unknown> = { hasSubscribers: false, publish() {} }
const SILENT: Channels = { request: NOBODY, retry: NOBODY, connection: NOBODY, lease: NOBODY }

/** Made when first needed. */
let names: ReadonlyMap<Op, string> | null = null

function nameOf(op: Op): string {
  names ??= new Map(Object.entries(OP).map(([name, number]) => [number, name]))
  return names.get(op)!
}

/** The fields of a call that events report. */
export interface RecordedCall {
  readonly op: Op
  readonly attempt: number
  readonly refusal: { readonly code: ErrorCode } | null
  askedMs: number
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

  constructor(client: string, clocks: Clocks, channels = SILENT) {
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
    const { attempt, refusal } = call
    retry.publish({ client: this.#client, request: nameOf(call.op), attempt, reason: refusal?.code ?? 'UNREACHABLE' })
  }

  /** A request begins, whether or not there is somebody to send it to. */
  asked(call: RecordedCall): void {
    this.requests++
    if (this.#channels.request.hasSubscribers) call.askedMs = this.#clocks.monotonicMs()
  }

  /** A member has refused an attempt. */
  refused(code: ErrorCode): void {
    this.refusals[code] = (this.refusals[code] ?? 0) + 1
  }

  /** A request has its outcome. `code`: of the wire. */
  answered(call: RecordedCall, code: number): void {
    if (this.#channels.request.hasSubscribers)
      this.#tellEnd(call, code === OK || code === OFFERED ? 'ok' : errorOfWire(code))
  }

  /** There will be none. */
  gaveUp(call: RecordedCall, outcome: ErrorCode): void {
    if (this.#channels.request.hasSubscribers) this.#tellEnd(call, outcome)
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

  #tellEnd(call: RecordedCall, outcome: ErrorCode | 'ok'): void {
    const { attempt: attempts, askedMs } = call
    // Who listens only now does not know when it began.
    const durationMs = askedMs === 0 ? 0 : this.#clocks.monotonicMs() - askedMs
    this.#channels.request.publish({ client: this.#client, request: nameOf(call.op), outcome, attempts, durationMs })
  }
}
