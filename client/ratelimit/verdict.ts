/** Verdicts on HTTP requests: their statuses, rate-limit headers and problem documents. */
import {
  allowanceBelow,
  describeAllowanceBelow,
  ERRORS,
  type ErrorCode,
  type LimitState,
  rateLimit,
  rateLimitHeaderValues,
  retryAfter,
  retryDelayMs,
  type SuspensionReason,
} from '@leasehold/protocol'
import { type LeaseholdError, NeverAdmittedError } from '../errors.js'
import { type Cause, describeRejection } from '../quota/results.js'
import type { Admission } from '../quota/types.js'

/** The `application/problem+json` body of a rejected request. */
export interface Problem {
  /** Always `about:blank`. Use `code` to tell problems apart. */
  readonly type: string
  /** A short summary of the problem. */
  readonly title: string
  /** The HTTP status. */
  readonly status: number
  /** What happened to this request, for people. */
  readonly detail: string
  /**
   * The error code. For a 503, it is `NO_QUORUM` in an outage, `INTERNAL` if `plan` failed, and otherwise the code of
   * the error, such as `FORBIDDEN`.
   */
  readonly code: string
  /** Whether the same request may succeed later. False if its cost exceeds the burst or a whole allowance. */
  readonly retryable: boolean
  /** How long to wait before retrying, in milliseconds. */
  readonly retryAfterMs?: number
  /** Present if the quota is paused or the key is blocked. */
  readonly reason?: SuspensionReason
  /** Each rate and allowance of the key. Absent if its only limit is one rate. */
  readonly limits?: readonly LimitState[]
  /** Present with `limits`: the names of those that ran out, such as `1m` or `month`. */
  readonly exhausted?: readonly string[]
  /** The quota tokens requested. Present only if the quota can never admit that many. */
  readonly cost?: number
  /** The highest cost that the quota can admit. Present together with `cost`. */
  readonly limit?: number
}

/** Response headers, by lowercase name. */
export type Headers = Readonly<Record<string, string>>

/** What a request gets back when it ends. */
export type Refund = 'nothing' | 'allowances' | 'everything'

/** The take that admitted a request. */
export interface AdmittedTake {
  /** `billed`: allowances counted it. `unchecked`: the quota failed open, and the take may still commit. */
  readonly kind: 'rates' | 'billed' | 'unchecked'
  /** May be called again only after `nothing`. */
  end(refund: Refund): void
}

export interface Passed {
  readonly passes: true
  readonly headers: Headers
  readonly take?: AdmittedTake
  /** Present if the limit has `count`. Call it once. */
  readonly end?: (refund: Refund) => void
}

export type Verdict =
  | Passed
  | {
      readonly passes: false
      readonly status: number
      readonly headers: Headers
      readonly body: Problem
      /** Sent instead of `body`. */
      readonly text?: string
    }

const NO_HEADERS: Headers = Object.freeze({})
export const PASSES: Passed = Object.freeze({ passes: true, headers: NO_HEADERS })
/** A take of rates that nothing will refund. */
export const FINAL_TAKE: AdmittedTake = Object.freeze({ kind: 'rates', end() {} })
const PROBLEM = { 'content-type': 'application/problem+json' } as const
/** The conventional status of a request whose client has gone. It appears only in logs. */
const CLIENT_CLOSED_REQUEST = 499
const DEFAULT_RETRY_AFTER_MS = 1_000
/** For the body of a 503. Anyone can read that, so the error's own message goes only to the warning. */
const CAUSES: Partial<Record<ErrorCode, string>> = {
  UNAUTHENTICATED: "the cluster rejects this service's credential",
  FORBIDDEN: 'this service lacks the permission quota:take',
  QUOTA_NOT_FOUND: 'the quota does not exist',
  WRONG_CLUSTER: "this service's endpoints belong to another cluster",
  CLOSED: "this service's client is closed",
}

/**
 * Builds the `RateLimit` and `RateLimit-Policy` headers for a decision, plus `Retry-After` for a denial. Use it if you
 * call `client.admit()` and write the response yourself. The first item describes all limits together. If there is more
 * than one rate, or an allowance, an item for each follows. An admission by a `shadow` quota has no headers, because
 * callers that pace themselves by them would obey its limit.
 *
 * @example
 * ```ts
 * const admission = await client.admit('api', customerId)
 * reply.headers(rateLimitHeaders('api', admission))
 * if (!admission.admitted) return reply.code(429).send()
 * ```
 */
export function rateLimitHeaders(name: string, admission: Admission): Headers {
  if (admission.admitted && (admission.shadow || admission.how === 'shadow')) return NO_HEADERS
  const nextMs = admission.admitted ? admission.nextMs : retryDelayMs(admission)
  const values = rateLimitHeaderValues(name, { ...admission, nextMs })
  const headers = { ratelimit: values.rateLimit, 'ratelimit-policy': values.policy }
  return admission.admitted ? headers : { ...headers, 'retry-after': retryAfter(nextMs!) }
}

export function denial(name: string, cost: number, admission: Extract<Admission, { admitted: false }>): Verdict {
  const headers = rateLimitHeaders(name, admission)
  const verdict = exceeded(name, headers, retryDelayMs(admission), admission)
  const allowance = allowanceBelow(cost, admission)
  if (allowance === undefined) return verdict
  // The retry time stays, because a caller that relies on one might otherwise retry at once.
  const detail = describeAllowanceBelow(name, cost, allowance)
  return { ...verdict, body: { ...verdict.body, detail, retryable: false, cost, limit: allowance.limit } }
}

export const missingKey = (name: string): Verdict =>
  rejection('INVALID_ARGUMENT', `missing rate-limit key for ${name}`, {})

export const missingPlan = (name: string): Verdict =>
  undecided(name, 'INTERNAL', DEFAULT_RETRY_AFTER_MS, "the lookup of the request's plan failed")

export const retryAfterMsOf = (error: LeaseholdError): number =>
  Math.max(1, error.retryAfterMs ?? DEFAULT_RETRY_AFTER_MS)

/** The verdict for a denial or an abort. Null for any other error, which leaves the request undecided. */
export function errorVerdict(name: string, error: LeaseholdError): Verdict | null {
  if (error instanceof NeverAdmittedError) {
    const { status, title } = ERRORS.QUOTA_EXCEEDED
    const { cost, limit, message: detail } = error
    const body = { type: 'about:blank', title, status, detail, code: 'QUOTA_EXCEEDED', retryable: false, cost, limit }
    return { passes: false, status, headers: PROBLEM, body }
  }
  if (error.code === 'ABORTED') return aborted(name)
  if (error.code !== 'QUOTA_EXCEEDED') return null
  const afterMs = retryAfterMsOf(error)
  const headers = { ratelimit: rateLimit(name, { remaining: 0, resetMs: afterMs }), 'retry-after': retryAfter(afterMs) }
  return exceeded(name, headers, afterMs, error as Cause)
}

export const aborted = (name: string): Verdict =>
  rejection('ABORTED', `the request was aborted while it waited for ${name}`, {})

/** The status is 503 whatever the code, because the fault is not the caller's. */
export function undecided(
  name: string,
  code: ErrorCode,
  afterMs = DEFAULT_RETRY_AFTER_MS,
  cause = CAUSES[code],
): Verdict {
  const detail = `cannot check the rate limit ${name}${cause === undefined ? ' right now' : `: ${cause}`}`
  const verdict = rejection(code, detail, { 'retry-after': retryAfter(afterMs) }, afterMs)
  const { status, retryable } = ERRORS.NO_QUORUM
  // NO_QUORUM stands for any outage here, such as a single server that has stopped.
  const title = code === 'NO_QUORUM' ? 'Rate limiter unavailable' : verdict.body.title
  return { ...verdict, status, body: { ...verdict.body, title, status, retryable } }
}

function exceeded(name: string, headers: Headers, afterMs: number, cause: Cause): Extract<Verdict, { passes: false }> {
  const { reason, limits } = cause
  const verdict = rejection('QUOTA_EXCEEDED', describeRejection(name, cause), headers, afterMs)
  const each = limits && { limits, exhausted: limits.filter((one) => one.exhausted).map((one) => one.name) }
  return { ...verdict, body: { ...verdict.body, ...(reason && { reason }), ...each } }
}

function rejection(
  code: ErrorCode,
  detail: string,
  headers: Headers,
  afterMs?: number,
): Extract<Verdict, { passes: false }> {
  const { title, retryable } = ERRORS[code]
  const status = code === 'ABORTED' ? CLIENT_CLOSED_REQUEST : ERRORS[code].status
  const retryFields = afterMs === undefined ? {} : { retryAfterMs: Math.ceil(afterMs) }
  const body = { type: 'about:blank', title, status, detail, code, retryable, ...retryFields }
  return { passes: false, status, headers: { ...headers, ...PROBLEM }, body }
}
