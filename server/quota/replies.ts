/**
 * Encodes and sends the replies to quota requests. A reply given during the request's own call is flushed by the
 * caller. Later replies must be given inside `batch`, which flushes each recipient once.
 */
import {
  burstOf,
  ERRORS,
  type ErrorCode,
  EXCEEDED,
  FAILURE,
  OK,
  QUOTA_OPS,
  type QuotaView,
  TAKEN,
  type TakenHow,
  tokensPerMsOf,
} from '@leasehold/protocol'
import type { Random } from '../ports/index.js'
import type { Recipient } from '../replica/index.js'
import type { AdjustmentResult } from './keyed/messages.js'
import { QUOTA_LIMITS as L } from './limits.js'
import { deniedLimitStates, limitStatesOf, type RateStates, windowMsOf } from './rate-states.js'
import type { Suspension } from './suspensions.js'

/** The recipient of a reply, and the request attempt that it answers. */
export interface ReplyTarget {
  readonly to: Recipient
  readonly id: number
  readonly attempt: number
}

/** An error reply other than QUOTA_EXCEEDED. */
export interface Rejection {
  readonly code: ErrorCode
  readonly message: string
  /** Set if the cost exceeds what can ever be taken at once: the cost, and that maximum. */
  readonly tooLarge?: { readonly cost: number; readonly most: number }
}

/** What a reply reports of a limit with several rates: their state, and the tokens that the request needed. */
export interface RateReport {
  readonly rates: RateStates
  readonly needed: number
}

export const reportOf = (rates: RateStates, needed: number): RateReport | undefined => rates && { rates, needed }

const notTaken = (code: ErrorCode, reason: string): Rejection => ({ code, message: `${reason}; nothing was taken` })

export const ABANDONED: Rejection = { code: 'STALE', message: 'the take was abandoned; no allowance was charged' }
export const SHUTTING_DOWN = notTaken('SHUTTING_DOWN', 'this member is shutting down')
export const TOO_MANY_WAITING = notTaken('OVERLOADED', 'too many requests are waiting for tokens')
export const DEADLINE_PASSED = notTaken('OVERLOADED', 'the deadline passed while the request waited for tokens')
export const LEADER_UNAVAILABLE = notTaken('NO_QUORUM', 'cannot check the quota because the leader is unavailable')
export const TOO_MANY_ALLOTMENTS = notTaken('LIMIT_REACHED', 'too many client allotments are open')

export class QuotaReplies {
  readonly #random: Random
  readonly #unflushed = new Set<Recipient>()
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

  /** `nextMs` and `resetMs` are the times until one more token and a full bucket. They are estimated if omitted. */
  admitted(
    target: ReplyTarget,
    view: QuotaView,
    taken: number,
    remaining: number,
    how: TakenHow,
    report: RateReport | undefined,
    nextMs?: number,
    resetMs?: number,
  ): void {
    const limit = burstOf(view.spec)
    const left = Math.min(limit, remaining)
    const fullMs = resetMs ?? fullInMs(view, left)
    const moreMs = nextMs ?? nextInMs(view, left, resetMs ?? Number.POSITIVE_INFINITY)
    const shadow = view.spec.shadow || undefined
    const reply = {
      taken,
      remaining: left,
      limit,
      resetMs: fullMs,
      how,
      nextMs: moreMs,
      windowMs: windowMsOf(view.spec),
      shadow,
      limits: report && (how === 'shadow' ? deniedLimits(view, report) : limitStatesOf(report.rates, 0)),
    }
    this.send(target, OK, TAKEN.encode(reply))
  }

  /** Replies to a peek as to a take of no tokens. `afterMs` is the time until its cost is available, or 0. */
  peeked(
    target: ReplyTarget,
    view: QuotaView,
    left: number,
    afterMs: number,
    how: TakenHow,
    report: RateReport | undefined,
    resetMs?: number,
  ): void {
    if (afterMs > 0 && !view.spec.shadow) this.exceeded(target, view, afterMs, left, report, resetMs)
    else this.admitted(target, view, 0, left, afterMs > 0 ? 'shadow' : how, report, undefined, resetMs)
  }

  adjusted(target: ReplyTarget, { remaining, limit, fullMs, replayed, rates }: AdjustmentResult): void {
    const limits = limitStatesOf(rates, 1)
    this.send(target, OK, QUOTA_OPS.keyChange.reply.encode({ remaining, limit, resetMs: fullMs, replayed, limits }))
  }

  /** Spreads the retries of clients that are rejected together. */
  withJitter(retryAfterMs: number): number {
    return Math.ceil(retryAfterMs + this.#random.next() * Math.min(L.jitterMsMax, retryAfterMs * L.jitterRatio))
  }

  /** Replies QUOTA_EXCEEDED, with jitter added to the retry time. */
  exceeded(
    target: ReplyTarget,
    view: QuotaView,
    retryAfterMs: number,
    remaining: number,
    report: RateReport | undefined,
    resetMs?: number,
  ): void {
    const laterMs = this.withJitter(retryAfterMs)
    const detail = `${view.name} is used up; nothing was taken`
    // The bucket cannot be full before the requested tokens are available.
    const fullMs = Math.max(laterMs, resetMs ?? fullInMs(view, remaining))
    const fields = EXCEEDED.encode({
      detail,
      retryAfterMs: Math.max(1, laterMs),
      remaining,
      limit: burstOf(view.spec),
      resetMs: fullMs,
      quota: view.name,
      windowMs: windowMsOf(view.spec),
      limits: report && deniedLimits(view, report),
    })
    this.send(target, ERRORS.QUOTA_EXCEEDED.wire, fields)
  }

  /** Replies QUOTA_EXCEEDED for a pause or a block. `view` has the limit that otherwise applies to the item. */
  suspended(
    target: ReplyTarget,
    view: QuotaView,
    { item: { quota }, retryAfterMs, blockedMs }: Suspension,
    rates: RateStates,
  ): void {
    const reason = blockedMs > 0 ? 'blocked' : 'paused'
    const detail = `${blockedMs > 0 ? `the key is blocked in ${quota}` : `${quota} is paused`}; nothing was taken`
    const bucket = {
      remaining: 0,
      limit: burstOf(view.spec),
      resetMs: retryAfterMs,
      quota,
      windowMs: windowMsOf(view.spec),
    }
    const fields = EXCEEDED.encode({
      detail,
      retryAfterMs,
      ...bucket,
      reason,
      blockedMs,
      limits: limitStatesOf(rates, 0),
    })
    this.send(target, ERRORS.QUOTA_EXCEEDED.wire, fields)
  }

  reject(target: ReplyTarget, { code, message, tooLarge }: Rejection): void {
    const retryAfterMs = ERRORS[code].retryable ? Math.ceil(L.cycleMsMax * (0.5 + this.#random.next())) : 0
    this.send(target, ERRORS[code].wire, FAILURE.encode({ detail: message, retryAfterMs, ...tooLarge }))
  }

  send({ to, id, attempt }: ReplyTarget, code: number, fields: readonly unknown[]): void {
    to.reply(id, attempt, code, fields)
    if (this.#batching) this.#unflushed.add(to)
  }
}

const deniedLimits = ({ spec }: QuotaView, { rates, needed }: RateReport) => deniedLimitStates(spec, rates, needed)

/** An estimate of the time until the bucket is full again. */
function fullInMs({ spec }: QuotaView, remaining: number): number {
  return Math.ceil((burstOf(spec) - remaining) / tokensPerMsOf(spec))
}

/**
 * An upper bound on the time until one more token is available. A bandwidth that will be full within `fullMs` has a
 * known minimum level. If that is above `left`, the bandwidth is not the limiting one.
 */
function nextInMs({ spec }: QuotaView, left: number, fullMs: number): number {
  let nextMs = 0
  for (const { tokens, perMs, burst } of spec.bandwidths)
    if (burst - (fullMs * tokens) / perMs < left + 1) nextMs = Math.max(nextMs, perMs / tokens)
  return Math.ceil(nextMs || 1 / tokensPerMsOf(spec))
}
