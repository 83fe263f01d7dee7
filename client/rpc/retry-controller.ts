/**
 * On whose account a request is tried again, and after which pause. Those that nobody else would repeat (renewals, releases, cancels, a place in a queue)
 * go on also where a client is to try nothing again.
 */

import type { ErrorCode } from '@leasehold/protocol/core'
import { backoffMs } from '../util/backoff.js'
import type { Call } from './call.js'
import { hintedBackoffMs, RENEWAL_BACKOFF_MS_MAX, RetryBudget, type RetryPolicy } from './retry-budget.js'

const OUTAGE: ReadonlySet<ErrorCode> = new Set(['NO_QUORUM', 'SHUTTING_DOWN', 'OUTCOME_UNKNOWN'])

export class RetryController {
  readonly #seed: number
  readonly #policy: RetryPolicy
  readonly requests: RetryBudget
  readonly renewals = new RetryBudget()
  readonly #persistent: RetryBudget

  /** `seed`: of the jitter. */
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

  /** It is made once, whatever comes of it. */
  isSingleAttempt(call: Call): boolean {
    return this.budgetOf(call).disabled
  }

  /** Whether it waits for an empty budget to refill, as it does through an outage. After any other refusal it fails, so that the caller learns why. */
  waitsForBudget(call: Call): boolean {
    return (
      !this.isSingleAttempt(call) && (call.persistent || call.rejection === null || OUTAGE.has(call.rejection.code))
    )
  }

  /** Milliseconds until it may be tried again if nothing succeeds meanwhile. */
  waitMs(call: Call, nowMs: number): number {
    return this.budgetOf(call).waitMs(nowMs, mayProbe(call))
  }

  /** Pays for one more attempt, or says no. */
  spend(call: Call, nowMs: number): boolean {
    return this.budgetOf(call).spend(nowMs, mayProbe(call))
  }

  /** Before the next attempt. `hintMs`: the member asks for so long at least; 0: it does not say. */
  backoffMs({ id, attempt, isRenewal, deadlineMs }: Call, nowMs: number, hintMs: number): number {
    const { backoffBaseMs, backoffMaxMs } = this.#policy
    if (hintMs === 0 && isRenewal) return backoffMs(this.#seed, id, attempt, RENEWAL_BACKOFF_MS_MAX)
    if (hintMs === 0) return backoffMs(this.#seed, id, attempt, backoffMaxMs, backoffBaseMs)
    // A renewal has no other time than until its deadline. Others that would come too late do not come at all, and their callers hear so now.
    const spreadMsMax = isRenewal ? Math.max(0, deadlineMs - nowMs - hintMs) / 2 : Number.POSITIVE_INFINITY
    return hintedBackoffMs(this.#seed, id, attempt, hintMs, spreadMsMax)
  }
}

/** Without a token it is tried now and then, to find out whether anybody serves. One that has too much to do does, and has said so. */
const mayProbe = ({ persistent, rejection }: Call): boolean => persistent || rejection?.code !== 'OVERLOADED'
