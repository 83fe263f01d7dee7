/** What the paths for per-key and shared quotas have in common: their inputs, and the handling of a failed take. */
import { isProxy } from 'node:util/types'
import type { LeaseholdError } from '../errors.js'
import { type Breaker, isOutage } from '../quota/breaker.js'
import { BREAKER, INTERNALS, type QuotaInternals } from '../quota/internals.js'
import { isForbidden, type KnownQuota, responseTo } from '../quota/outage-policy.js'
import type { Admission, Taken, TakeOptions, TryTakeResult, WaitingAdmitOptions } from '../quota/types.js'
import { warn } from './key-and-cost.js'
import type { AnyOptions } from './options.js'
import { PASSES, retryAfterMsOf, undecided, type Verdict } from './verdict.js'

/** The part of a Leasehold client that the rate-limit adapters use. */
export interface Limiter {
  /** See {@link LeaseClient.closed}. */
  readonly closed?: boolean | undefined
  /** See {@link Client.quota}. */
  quota(name: string): {
    tryTake(tokens?: number): TryTakeResult
    take(tokens?: number, options?: TakeOptions): Promise<Taken>
    giveBack?(tokens: number): number
  }
  /** See {@link Client.admit}. */
  admit(name: string, key?: string | null, cost?: number, options?: WaitingAdmitOptions): Promise<Admission>
}

/** Returns a signal that aborts when the request's connection closes. Called only if the request may have to wait. */
export type DisconnectSignal = () => AbortSignal | undefined

/** Whether the request can no longer reach its handler, and so must cost nothing. */
export type IsGone = () => boolean

export type LimiterQuota = ReturnType<Limiter['quota']>

/** Undefined for a wrapper that hides them, and for a mock that has a function for every property. */
export function internalsOf(quota: LimiterQuota): QuotaInternals | undefined {
  const found = (quota as { readonly [INTERNALS]?: QuotaInternals })[INTERNALS]
  return typeof found === 'object' ? found : undefined
}

/**
 * Reads something that a keyed request can do without. The limiter may be a wrapper or a mock of a client in which only
 * `admit` works.
 */
export function ifAvailable<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}

export function breakerOf(limiter: Limiter): Breaker | undefined {
  const found: unknown = ifAvailable(() => Reflect.get(limiter, BREAKER))
  // A proxy may return a mock for every property, or wrap the breaker too, which hides its private fields.
  return !isProxy(found) && typeof (found as Breaker | undefined)?.isSilent === 'boolean'
    ? (found as Breaker)
    : undefined
}

/** The error behind a timeout, if the client knows that it is not an outage. */
export const hiddenErrorOf = (quota: QuotaInternals | undefined): LeaseholdError | null | undefined =>
  quota?.breaker.hiddenError

/** Whether the limit rejects a request that its quota has admitted by failing open. An invalid value counts as `deny`. */
export const failsClosed = ({ whenUnavailable = 'allow' }: AnyOptions): boolean => whenUnavailable !== 'allow'

/** Returns the verdict on a request without a decision, and logs it if it passes, or if an outage has caused its 503. */
export function logUnchecked(breaker: Breaker | undefined, name: string, verdict: Verdict): Verdict {
  if (verdict.passes) breaker?.unchecked.passed(name)
  else if (verdict.body.code !== 'NO_QUORUM') return verdict
  else if (breaker !== undefined) breaker.unchecked.rejected(name)
  // The limiter hides its client.
  else warn('quota', `${name} got no decision in time; such requests get 503`)
  return verdict
}

/** Applies the outage policy. Only an outage is reported as NO_QUORUM. */
export function withoutDecision(
  name: string,
  options: AnyOptions,
  quota: KnownQuota,
  error: LeaseholdError,
  afterMs = retryAfterMsOf(error),
): Verdict {
  const { code, message } = error
  const choice = responseTo(code, options, quota)
  if (choice === 'error') throw error
  if (code === 'QUOTA_NOT_FOUND') warn('quota', `does not exist: ${name}`)
  else if (isForbidden(code)) warn('quota', `may not be used: ${message}`)
  else if (code === 'LIMIT_REACHED') warn('quota', `cannot be used: ${message}`)
  else if (!isOutage(code) && code !== 'CLOSED') warn('quota', `cannot be checked: ${name}: ${code}`)
  return choice === 'allow' ? PASSES : undecided(name, isOutage(code) ? 'NO_QUORUM' : code, afterMs)
}
