/**
 * Records the requests of a test's clients and their outcomes. A request is recorded when it is first sent, so the
 * history includes requests that never got a reply.
 */
import { ERRORS, errorOfWire, GRANTED, LOST, OFFER, OFFERED, OK, type Reply } from '@leasehold/protocol'
import { grantOf } from '../../support/replies.js'
import type { KillHistory, KillOp, Outcome, RecordedRead, RecordedRequest } from './history.js'

/** A recorded request that the recorder still updates on a retry or reply. */
export interface TrackedRequest extends RecordedRequest {
  sentMs: number
  answeredMs: number | null
  outcome: Outcome | null
}

export interface RequestSpec {
  readonly op: KillOp
  readonly name: string
  readonly holder: string
  readonly token?: number
  readonly to?: string
  readonly slots?: number
}

/** Error codes that guarantee that the request was not executed and can be retried. */
const NOT_EXECUTED = new Set<number>([ERRORS.OVERLOADED.wire, ERRORS.SHUTTING_DOWN.wire, ERRORS.NO_QUORUM.wire])

export class Recorder {
  readonly requests: TrackedRequest[] = []
  readonly reads: RecordedRead[] = []
  /** The number of acknowledged writes. */
  acknowledged = 0
  readonly now: () => number

  /** `now` is the monotonic clock for all recorded times. */
  constructor(now: () => number = () => performance.now()) {
    this.now = now
  }

  recordSend(spec: RequestSpec): TrackedRequest {
    const nowMs = this.now()
    const { op, name, holder, token = null, to = null, slots = 1 } = spec
    const request: TrackedRequest = {
      op,
      name,
      holder,
      token,
      to,
      ...(slots > 1 ? { slots } : {}),
      firstSentMs: nowMs,
      sentMs: nowMs,
      answeredMs: null,
      outcome: null,
    }
    this.requests.push(request)
    return request
  }

  recordRetry(request: TrackedRequest): void {
    request.sentMs = this.now()
  }

  /** Returns the outcome, or null if the request was not executed. */
  recordReply(request: TrackedRequest, reply: Reply): Outcome | null {
    if (NOT_EXECUTED.has(reply.code)) return null
    request.answeredMs = this.now()
    request.outcome = outcomeOf(request.op, reply)
    if (request.outcome.kind !== 'rejected' && request.outcome.kind !== 'lost') this.acknowledged++
    return request.outcome
  }

  /** The number of requests without an outcome. */
  get unknown(): number {
    return this.requests.filter((request) => request.outcome === null).length
  }

  history(events: KillHistory['events']): KillHistory {
    return { requests: this.requests, reads: this.reads, events }
  }
}

function sharedSlot(code: number, fields: Reply['fields']): { slot?: number } {
  const { slot, slots } = grantOf({ code, fields })
  return slots > 1 ? { slot } : {}
}

function outcomeOf(op: KillOp, { code, fields }: Reply): Outcome {
  const { token, remainingMs } = GRANTED.decode(fields)
  if (code === OFFERED) return { kind: 'offered', token: OFFER.decode(fields).token, ...sharedSlot(code, fields) }
  if (code === OK && (op === 'release' || op === 'transfer')) return { kind: 'ended' }
  if (code === OK) return { kind: 'granted', token, remainingMs, ...sharedSlot(code, fields) }
  if (code === ERRORS.LEASE_LOST.wire) return { kind: 'lost', ...LOST.decode(fields) }
  return { kind: 'rejected', code: errorOfWire(code) }
}
