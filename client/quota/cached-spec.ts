/**
 * What a member said last of a quota. It may have been changed since: so whoever wants more than was ever to be had at once is refused only by what was
 * said lately, or after he asked.
 */

import type { DrawnFields, WhenUnavailable } from '@leasehold/protocol'

/** So long a limit is taken for what it was. */
const LIMIT_TTL_MS = 250

export class CachedQuotaSpec {
  /** The most that can be had at once; 0: not known. */
  limit = 0
  shadow = false
  whenUnavailable: WhenUnavailable = 'deny'
  /** So many may be asked for in advance. */
  prefetchMax = Number.POSITIVE_INFINITY
  /** As of when the limit is known. */
  #limitMs = Number.NEGATIVE_INFINITY
  /** Somebody heard already that he wants too much. */
  #rejected = false

  /** In answer to a request that was sent at `askedMs`. */
  update([, , , , limit, shadow, whenUnavailable, ahead]: DrawnFields, requestedMs: number): void {
    if (limit !== this.limit) this.#rejected = false
    this.limit = limit
    this.#limitMs = requestedMs
    this.shadow = shadow
    this.whenUnavailable = whenUnavailable
    this.prefetchMax = ahead ?? Math.max(1, Math.floor(limit / 2))
  }

  /** What was known may be wrong. */
  forget(): void {
    this.limit = 0
    this.prefetchMax = 0
  }

  /** Passes where nobody can say. */
  get failsOpen(): boolean {
    return this.whenUnavailable === 'allow' || this.shadow
  }

  /** More than was to be had at once. */
  exceededBy(tokens: number): boolean {
    return this.limit > 0 && tokens > this.limit && !this.shadow
  }

  /** It still holds, for who began to ask then. */
  isCurrent(sinceMs: number, nowMs: number): boolean {
    return this.#limitMs >= sinceMs || nowMs - this.#limitMs < LIMIT_TTL_MS
  }

  /** Whether to refuse at once who wants too much: not the first one after the limit may have changed. */
  shouldReject(nowMs: number): boolean {
    const reject = this.#rejected || this.isCurrent(nowMs, nowMs)
    this.#rejected = true
    return reject
  }
}
