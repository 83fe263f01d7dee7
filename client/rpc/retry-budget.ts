/**
 * When to try again, and how often at most. Jitter is a function of (client, request, attempt), so that a run can be
 * replayed; the budget keeps a sick server from being buried by those who mean well.
 */

import { LIMITS } from '@leasehold/protocol/core'
import { BACKOFF_BASE_MS, BACKOFF_MAX_MS, jitter } from '../util/backoff.js'

/** Of renewals: once there is a leader again, holders are back within the time for which a new term ends nothing. */
export const RENEWAL_BACKOFF_MS_MAX = LIMITS.holdMs

/** All who were refused together may have been told the same moment to come back at: they spread behind it, over so long at least. */
const SPREAD_MS = 800

export interface RetryPolicy {
  /** Retries at the beginning, those that can be saved up (0: there are none, ever), and what a success adds. */
  readonly start: number
  readonly max: number
  readonly perSuccess: number
  /** Bounds of the pause before the first retry, and before any. */
  readonly backoffBaseMs: number
  readonly backoffMaxMs: number
}

export const DEFAULT_RETRIES: RetryPolicy = {
  start: 10,
  max: 50,
  perSuccess: 0.1,
  backoffBaseMs: BACKOFF_BASE_MS,
  backoffMaxMs: BACKOFF_MAX_MS,
}
export const NO_RETRIES: RetryPolicy = { ...DEFAULT_RETRIES, start: 0, max: 0 }

/** An empty budget still lets one retry through this often: or else a long grant would outlive an outage and die of thrift. */
export const PROBE_EVERY_MS = LIMITS.holdMs

/** The same where the member has said when to come back: no sooner, and spread behind that moment. `roomMs`: behind it, at most. */
export function hintedBackoffMs(
  client: number,
  request: number,
  attempt: number,
  hintMs: number,
  spreadMsMax: number,
): number {
  return hintMs + jitter(client, request, attempt) * Math.min(Math.max(SPREAD_MS, hintMs), spreadMsMax)
}

/** Tokens for retries: a few at first, a little more with each success, one less with each retry. */
export class RetryBudget {
  readonly #policy: RetryPolicy
  #tokens: number
  #probedMs = Number.NEGATIVE_INFINITY

  constructor(policy: RetryPolicy = DEFAULT_RETRIES) {
    this.#policy = policy
    this.#tokens = policy.start
  }

  get tokens(): number {
    return this.#tokens
  }
  /** There are no retries, ever. */
  get disabled(): boolean {
    return this.#policy.max === 0
  }

  success(): void {
    const { max, perSuccess } = this.#policy
    if (this.#tokens < max) this.#tokens = Math.min(max, this.#tokens + perSuccess)
  }

  /** Milliseconds until spend() would say yes if nothing succeeds meanwhile; 0 where it would now. `probes`: also without a token, now and then. */
  waitMs(nowMs: number, probes = true): number {
    if (this.#tokens >= 1) return 0
    return probes && !this.disabled ? Math.max(0, this.#probedMs + PROBE_EVERY_MS - nowMs) : Number.POSITIVE_INFINITY
  }

  /** Takes one token for one retry, or says no. */
  spend(nowMs: number, probes = true): boolean {
    if (this.waitMs(nowMs, probes) > 0) return false
    if (this.#tokens >= 1) this.#tokens -= 1
    this.#probedMs = nowMs
    return true
  }
}
