/**
 * Sends the replies to quota requests, and the decisions of takes. One that is given during the request's own call is
 * flushed by the caller. Later ones must be given inside `batch`, which flushes each recipient once.
 */
import { ERRORS, type ErrorCode, FAILURE, OK, type ProblemFacts, QUOTA_OPS } from '@leasehold/protocol'
import type { Random } from '../ports/index.js'
import type { Recipient } from '../replica/index.js'
import type { AdjustmentResult } from './keyed/messages.js'
import { QUOTA_LIMITS as L } from './limits.js'
import { limitStatesOf } from './rate-states.js'
import type { Decision, Failure, TakeRecipient } from './take/decision.js'

/** The recipient of a reply, and the request attempt that it answers. */
export interface ReplyTarget<To = Recipient> {
  readonly to: To
  readonly id: number
  readonly attempt: number
}

/** An error reply other than QUOTA_EXCEEDED. */
export interface Rejection {
  readonly code: ErrorCode
  readonly message: string
  /** Set if the cost exceeds what can ever be taken at once: the cost, and that maximum. */
  readonly tooLarge?: { readonly cost: number; readonly most: number }
  readonly timedOut?: true
  readonly facts?: ProblemFacts | undefined
}

const notTaken = (code: ErrorCode, reason: string): Rejection => ({ code, message: `${reason}; nothing was taken` })

export const SUPERSEDED: Rejection = {
  code: 'STALE',
  message:
    'this take was canceled or settled, or a later attempt of it was denied; nothing was taken. To take again, use a new idempotency key',
}
export const SHUTTING_DOWN = notTaken('SHUTTING_DOWN', 'this member is shutting down')
export const TOO_MANY_WAITING = notTaken('OVERLOADED', 'too many requests are waiting for tokens')
export const WAITING_BUDGET_USED = notTaken(
  'LIMIT_REACHED',
  'the memory budget for waiting takes is used up, on this member or its leader: retry later, or give every member a larger heap (--max-old-space-size)',
)
export const DEADLINE_PASSED: Rejection = {
  ...notTaken('OVERLOADED', 'the deadline passed while the request waited for tokens'),
  timedOut: true,
}
export const LEADER_UNAVAILABLE = notTaken('NO_QUORUM', 'cannot check the quota because the leader is unavailable')
export const TOO_MANY_ALLOTMENTS = notTaken(
  'LIMIT_REACHED',
  'too many client allotments are open for this session, or for the memory budget for clients: use fewer shared quotas in one client, or give the member a larger heap (--max-old-space-size)',
)

export class QuotaReplies {
  readonly #random: Random
  readonly #unflushed = new Set<Pick<Recipient, 'flush'>>()
  #batching = false

  constructor(random: Random) {
    this.#random = random
  }

  /** Runs `work`, and then flushes every recipient that it replied to. A nested batch leaves that to the outer one. */
  batch(work: () => void): void {
    this.collect(work)
    this.flush()
  }

  /** Runs `work`, and leaves its replies for a later `flush`. */
  collect(work: () => void): void {
    const nested = this.#batching
    this.#batching = true
    work()
    this.#batching = nested
  }

  flush(): void {
    if (this.#batching) return
    for (const to of this.#unflushed) to.flush()
    this.#unflushed.clear()
  }

  /** Calls `reply` with the result of `start`, which may complete during this call, or later and then needs a flush. */
  whenDone<T>(start: (done: (result: T) => void) => void, reply: (result: T) => void): void {
    let inline = true
    start((result) => (inline ? reply(result) : this.batch(() => reply(result))))
    inline = false
  }

  /** Forgets a recipient that has disconnected. */
  forget(to: Recipient): void {
    this.#unflushed.delete(to)
  }

  adjusted(target: ReplyTarget, { remaining, limit, fullMs, replayed, rates }: AdjustmentResult): void {
    const limits = limitStatesOf(rates, 1)
    this.send(target, OK, QUOTA_OPS.keyChange.reply.encode({ remaining, limit, resetMs: fullMs, replayed, limits }))
  }

  /** Spreads the retries of clients that are rejected together. */
  withJitter(retryAfterMs: number): number {
    return Math.ceil(retryAfterMs + this.#random.next() * Math.min(L.jitterMsMax, retryAfterMs * L.jitterRatio))
  }

  failure({ code, message, tooLarge, timedOut, facts }: Rejection): Failure {
    const retryAfterMs = ERRORS[code].retryable ? Math.ceil(L.cycleMsMax * (0.5 + this.#random.next())) : 0
    return {
      outcome: 'failed',
      code,
      reply: { detail: message, retryAfterMs, ...tooLarge, ...(timedOut && { timedOut }), ...(facts && { facts }) },
    }
  }

  reject(target: ReplyTarget, rejection: Rejection): void {
    this.send(target, ERRORS[rejection.code].wire, FAILURE.encode(this.failure(rejection).reply))
  }

  decide({ to, id, attempt }: ReplyTarget<TakeRecipient>, decision: Decision): void {
    to.decide(id, attempt, decision)
    if (this.#batching) this.#unflushed.add(to)
  }

  send({ to, id, attempt }: ReplyTarget, code: number, fields: readonly unknown[]): void {
    to.reply(id, attempt, code, fields)
    if (this.#batching) this.#unflushed.add(to)
  }
}
