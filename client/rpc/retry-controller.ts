/**
 * Chooses the retry budget that a call is charged to, and its backoff. Calls that the application cannot repeat itself
 * (renewals, persistent calls such as releases, and queued acquires) are retried even if retries are disabled.
 */

import type { ErrorCode } from '@leasehold/protocol/core'
import { backoffMs, jitter } from '../util/backoff.js'
import type { Call } from './call.js'
import { RENEWAL_BACKOFF_MS_MAX, RetryBudget, type RetryPolicy } from './retry-budget.js'

/** Clients rejected together may get the same retry hint. Their retries spread over at least this long after it. */
const SPREAD_MS = 800

/** Rejections from a member that cannot serve for now. */
export const OUTAGE: ReadonlySet<ErrorCode> = new Set(['NO_QUORUM', 'SHUTTING_DOWN', 'OUTCOME_UNKNOWN'])

export class RetryController {
  readonly #seed: number
  readonly #policy: RetryPolicy
  readonly requests: RetryBudget
  readonly renewals = new RetryBudget()
  readonly #persistent: RetryBudget

  /** `seed` seeds the jitter. */
  constructor(seed: number, policy: RetryPolicy) {
    this.#seed = seed
    this.#policy = policy
    this.requests = new RetryBudget(policy)
    this.#persistent = this.requests.disabled ? new RetryBudget() : this.requests
  }

  budgetOf(call: Call): RetryBudget {
    if (call.isRenewal) return this.renewals
    return call.persistent || call.queued ? this.#persistent : this.requests
  }

  /** Whether the call is never retried. */
  isSingleAttempt(call: Call): boolean {
    return this.budgetOf(call).disabled
  }

  /**
   * Whether the call waits for an empty budget to refill, as it does during an outage. After any other rejection it
   * fails instead, so that the caller learns why.
   */
  waitsForBudget(call: Call): boolean {
    if (this.isSingleAttempt(call)) return false
    return call.persistent || call.rejection === null || OUTAGE.has(call.rejection.code)
  }

  /** Time until the budget allows a retry of this call, if nothing succeeds in the meantime. */
  waitMs(call: Call, nowMs: number): number {
    return this.budgetOf(call).waitMs(nowMs, mayProbe(call))
  }

  /** Pays for one more attempt. Returns false if the budget does not allow it. */
  spend(call: Call, nowMs: number): boolean {
    return this.budgetOf(call).spend(nowMs, mayProbe(call))
  }

  /** The delay before the next attempt. `hintMs` is the minimum that the member asked for, or 0. */
  backoffMs({ id, attempt, isRenewal, deadlineMs }: Call, nowMs: number, hintMs: number): number {
    const { backoffBaseMs, backoffMaxMs } = this.#policy
    if (hintMs === 0 && isRenewal) return backoffMs(this.#seed, id, attempt, RENEWAL_BACKOFF_MS_MAX)
    if (hintMs === 0) return backoffMs(this.#seed, id, attempt, backoffMaxMs, backoffBaseMs)
    // A renewal must be retried before its deadline. Another call that would be too late fails now instead.
    const spreadMsMax = isRenewal ? Math.max(0, deadlineMs - nowMs - hintMs) / 2 : Number.POSITIVE_INFINITY
    return hintMs + jitter(this.#seed, id, attempt) * Math.min(Math.max(SPREAD_MS, hintMs), spreadMsMax)
  }
}

/** A retry without a token probes whether the cluster is back. After OVERLOADED that is already known. */
const mayProbe = ({ persistent, rejection }: Call): boolean => persistent || rejection?.code !== 'OVERLOADED'
