/**
 * On whose account a request is tried again, and after which pause. Those that nobody else would repeat (renewals, releases, cancels, a place in a queue)
 * go on also where a client is to try nothing again.
 */

import type { ErrorCode } from '@leasehold/protocol/core'
import { backoffMs } from '../util/backoff.js'
import type { Call } from './call.js'
import { hintedMs, RENEWAL_PAUSE_MS_MAX, RetryBudget, type RetryPolicy } from './retry-budget.js'

const OUTAGE: ReadonlySet<ErrorCode> = new Set(['NO_QUORUM', 'SHUTTING_DOWN', 'OUTCOME_UNKNOWN'])

export class RetryController {
  readonly #seed: number
  readonly #policy: RetryPolicy
  readonly requests: RetryBudget
  readonly renewals = new RetryBudget()
  readonly #lasting: RetryBudget

  /** `seed`: of the jitter. */
  constructor(seed: number, policy: RetryPolicy) {
    this.#seed = seed
    this.#policy = policy
    this.requests = new RetryBudget(policy)
    this.#lasting = this.requests.none ? new RetryBudget() : this.requests
  }

  budgetOf(call: Call): RetryBudget {
    if (call.renewal) return this.renewals
    return call.patient || call.queued ? this.#lasting : this.requests
  }

  /** It is made once, whatever comes of it. */
  isOnce(call: Call): boolean {
    return this.budgetOf(call).none
  }

  /** Whether it waits for an empty budget to refill, as it does through an outage. After any other refusal it fails, so that the caller learns why. */
  waitsForBudget(call: Call): boolean {
    return !this.isOnce(call) && (call.patient || call.refusal === null || OUTAGE.has(call.refusal.code))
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
  pauseMs({ id, attempt, renewal, deadlineMs }: Call, nowMs: number, hintMs: number): number {
    const { pauseMs, pauseMsMax } = this.#policy
    if (hintMs === 0 && renewal) return backoffMs(this.#seed, id, attempt, RENEWAL_PAUSE_MS_MAX)
    if (hintMs === 0) return backoffMs(this.#seed, id, attempt, pauseMsMax, pauseMs)
    // A renewal has no other time than until its deadline. Others that would come too late do not come at all, and their callers hear so now.
    const roomMs = renewal ? Math.max(0, deadlineMs - nowMs - hintMs) / 2 : Number.POSITIVE_INFINITY
    return hintedMs(this.#seed, id, attempt, hintMs, roomMs)
  }
}

/** Without a token it is tried now and then, to find out whether anybody serves. One that has too much to do does, and has said so. */
const mayProbe = ({ patient, refusal }: Call): boolean => patient || refusal?.code !== 'OVERLOADED'
