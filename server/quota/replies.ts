/** Answers to requests for tokens. Those within a request's own call are sent by whoever called; the others are sent together, at the end of a step. */
import {
  burstOf,
  ERRORS,
  type ErrorCode,
  type KeyChangedFields,
  OK,
  type QuotaView,
  type TakenHow,
  tokensPerMsOf,
} from '@leasehold/protocol'
import type { Random } from '../ports/index.js'
import type { Recipient } from '../replica/index.js'
import type { AdjustmentResult } from './keyed/adjustment-forwarder.js'
import { QUOTA_LIMITS as L } from './limits.js'

export class QuotaReplies {
  readonly #random: Random
  readonly #touched = new Set<Recipient>()
  /** No request's own call is under way. */
  outside = false

  constructor(random: Random) {
    this.#random = random
  }

  /** It is gone. */
  forget(to: Recipient): void {
    this.#touched.delete(to)
  }

  admitted(
    to: Recipient,
    id: number,
    attempt: number,
    view: QuotaView,
    taken: number,
    remaining: number,
    how: TakenHow,
    nextMs?: number,
    resetMs?: number,
  ): void {
    const limit = burstOf(view.spec)
    const left = Math.min(limit, remaining)
    const fullMs = resetMs ?? fullInMs(view, left)
    const moreMs = nextMs ?? nextInMs(view, left, resetMs ?? Number.POSITIVE_INFINITY)
    this.send(to, id, attempt, OK, [taken, left, limit, fullMs, how, moreMs, windowOf(view)])
  }

  /** What a take would be answered now, as far as is known here: nothing is taken. `afterMs`: until there may be enough; 0: there is. */
  peeked(
    to: Recipient,
    id: number,
    attempt: number,
    view: QuotaView,
    left: number,
    afterMs: number,
    how: TakenHow,
    resetMs?: number,
  ): void {
    const by = afterMs > 0 && view.spec.shadow ? 'shadow' : how
    if (afterMs === 0 || by === 'shadow') this.admitted(to, id, attempt, view, 0, left, by, undefined, resetMs)
    else this.exceeded(to, id, attempt, view, afterMs, left, resetMs)
  }

  /** What was counted under a key is put right. */
  adjusted(to: Recipient, id: number, attempt: number, { remaining, limit, fullMs, replayed }: AdjustmentResult): void {
    const fields: KeyChangedFields = [remaining, limit, fullMs, replayed]
    this.send(to, id, attempt, OK, fields)
  }

  exceeded(
    to: Recipient,
    id: number,
    attempt: number,
    view: QuotaView,
    retryAfterMs: number,
    remaining: number,
    resetMs?: number,
  ): void {
    const laterMs = Math.ceil(
      retryAfterMs + this.#random.next() * Math.min(L.jitterMsMax, retryAfterMs * L.jitterRatio),
    )
    const detail = `${view.name} is used up; nothing was taken`
    // All tokens are never there before those that were asked for.
    const fullMs = Math.max(laterMs, resetMs ?? fullInMs(view, remaining))
    this.send(to, id, attempt, ERRORS.QUOTA_EXCEEDED.wire, [
      detail,
      Math.max(1, laterMs),
      remaining,
      burstOf(view.spec),
      fullMs,
      view.name,
      windowOf(view),
    ])
  }

  /** `more`: what the error's code alone does not say. */
  reject(
    to: Recipient,
    id: number,
    attempt: number,
    code: ErrorCode,
    detail: string,
    more: readonly number[] = [],
  ): void {
    const retryAfterMs = ERRORS[code].retryable ? Math.ceil(L.cycleMsMax * (0.5 + this.#random.next())) : 0
    this.send(to, id, attempt, ERRORS[code].wire, [detail, retryAfterMs, ...more])
  }

  send(to: Recipient, id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    to.reply(id, attempt, code, fields)
    if (this.outside) this.#touched.add(to)
  }

  flush(): void {
    for (const to of this.#touched) to.flush()
    this.#touched.clear()
  }
}

/** Milliseconds in which an empty bucket fills. Keeps its fraction, because RateLimit-Policy derives the rate from it. */
function windowOf({ spec }: QuotaView): number {
  const ms = burstOf(spec) / tokensPerMsOf(spec)
  return Math.abs(ms - Math.round(ms)) < ms * 1e-12 ? Math.round(ms) : ms
}

/** Until the bucket is full again, as far as is known here. */
function fullInMs({ spec }: QuotaView, remaining: number): number {
  return Math.ceil((burstOf(spec) - remaining) / tokensPerMsOf(spec))
}

/** Until one more token is there, at most. A bandwidth that has more than what is left, or it would not be full in `fullMs`, holds nobody up. */
function nextInMs({ spec }: QuotaView, left: number, fullMs: number): number {
  let nextMs = 0
  for (const { tokens, perMs, burst } of spec.bandwidths)
    if (burst - (fullMs * tokens) / perMs < left + 1) nextMs = Math.max(nextMs, perMs / tokens)
  return Math.ceil(nextMs || 1 / tokensPerMsOf(spec))
}
