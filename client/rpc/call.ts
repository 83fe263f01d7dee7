/**
 * One request, through all its attempts: when each was sent, which of them may have been executed, and who wants to know.
 * Never counts an answer from a later moment than before its own attempt was sent.
 */

import type { Criticality, ErrorCode, Op } from '@leasehold/protocol/core'
import type { Executed, LeaseholdError } from '../errors.js'
import { Deadline } from '../time/timer-wheel.js'
import type { Mark } from '../time/validity.js'
import type { SendQueue } from './send-queue.js'

export const STATE = {
  /** Not handed in yet, or ended. */
  idle: 0,
  /** Wants to be sent with the next frame. */
  ready: 1,
  /** An attempt is under way. */
  sent: 2,
  /** The cluster has queued it: the answer may take as long as the wait. */
  queued: 3,
  /** Waits for its next attempt. */
  backoff: 4,
  /** Its connection is gone: it is sent again once there is another. */
  stranded: 5,
} as const
export type State = (typeof STATE)[keyof typeof STATE]

/** The moments of this many attempts are kept one by one; an older one counts from the first. */
const MARKS_MAX = 8

/** What the table of calls does for a call whose moment has come. */
export interface CallTable {
  due(call: Call, nowMs: number): void
}

/** A reply that says: not now. */
export interface Rejection {
  readonly code: ErrorCode
  readonly detail: string
  readonly retryAfterMs: number
  /** What the code alone does not say. */
  readonly extra: readonly unknown[]
}

export abstract class Call extends Deadline {
  abstract readonly op: Op
  /** Names the request on the wire. 0: not handed in. */
  id = 0
  /** The time that it had when it was submitted. */
  timeoutMs = 0
  /** Attempts sent so far. */
  attempt = 0
  state: State = STATE.idle
  /** When its caller asked, on the monotonic clock; 0 where nobody listens to such events. */
  startedMs = 0
  /** When the attempt under way was sent. */
  sentMs = 0
  /** Attempts that were sent and neither answered nor refused: each may have been, or may yet be, executed. */
  unresolved = 0
  /** An attempt has stood in a queue, so the request has been executed, whatever became of its place. */
  queued = false
  /** Renewals retry on a budget of their own. */
  readonly isRenewal: boolean = false
  /** Waits for retry budget even after an OVERLOADED refusal, which fails other calls. */
  readonly persistent: boolean = false
  /** A caller waits for it, so it is paced, and may be shed under overload. */
  readonly paced: boolean = false
  /** Needs the cluster time before it can be sent (it carries a request token). */
  readonly needsClusterTime: boolean = false
  /** Whether the process stays alive for its answer. */
  keepAlive = true
  /** How much it would be missed. Null: as much as the client says. */
  criticality: Criticality | null = null
  /** The last refusal, for the error if there is no better answer. */
  rejection: Rejection | null = null
  table: CallTable | null = null
  /** Where it waits to be sent, and its neighbors while it does. */
  queue: SendQueue<Call> | null = null
  ahead: Call | null = null
  behind: Call | null = null
  #first: Mark | null = null
  readonly #marks: (Mark | undefined)[] = []

  /** The body of the attempt that is about to be sent. */
  abstract fields(): readonly unknown[]
  /** OK, OFFERED, or the wire number of an error that is the request's outcome. `mark`: before the answered attempt was sent. */
  abstract answered(code: number, fields: readonly unknown[], mark: Mark): void
  /** There will be no answer. */
  abstract failed(error: LeaseholdError): void
  /** The cluster has queued it; says how long its answer may take from now on. */
  queuedForMs(): number {
    return 0
  }

  /** Whether the cluster may have executed this request, as far as anybody here knows. */
  get executed(): Executed {
    return this.unresolved > 0 || this.queued ? 'unknown' : 'no'
  }

  override due(nowMs: number): void {
    this.table?.due(this, nowMs)
  }

  /** The next attempt is about to be sent; `mark` was taken before. */
  begin(mark: Mark, nowMs: number): void {
    this.attempt++
    this.unresolved++
    this.sentMs = nowMs
    if (this.attempt === 1) this.#first = mark
    else this.#marks[this.attempt % MARKS_MAX] = mark
  }

  /** The moment before this attempt was sent, or an earlier one; null for an attempt that never was. */
  markOf(attempt: number): Mark | null {
    if (attempt < 1 || attempt > this.attempt) return null
    if (attempt === 1 || attempt <= this.attempt - MARKS_MAX) return this.#first
    return this.#marks[attempt % MARKS_MAX] ?? this.#first
  }
}

type CallbackCallOptions = Pick<Call, 'op' | 'fields' | 'answered' | 'failed'> &
  Partial<Pick<Call, 'keepAlive' | 'persistent'>>

/** A call defined by callbacks, for the library's own requests. By default it does not keep the process alive. */
export class CallbackCall extends Call {
  override readonly op: Op
  override readonly persistent: boolean
  override readonly fields: Call['fields']
  override readonly answered: Call['answered']
  override readonly failed: Call['failed']

  constructor(options: CallbackCallOptions) {
    super()
    this.op = options.op
    this.keepAlive = options.keepAlive ?? false
    this.persistent = options.persistent ?? false
    this.fields = options.fields
    this.answered = options.answered
    this.failed = options.failed
  }
}
