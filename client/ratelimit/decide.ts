/**
 * Decides whether an HTTP request passes a rate limit, and builds the response headers. A shared quota is decided
 * locally from prefetched tokens if possible; a per-key quota is decided by the cluster. Denials become HTTP
 * responses, while programming errors are thrown to the application.
 */
import {
  type Duration,
  ERRORS,
  type ErrorCode,
  type LimitState,
  rateLimit,
  rateLimitHeaderValues,
  retryAfter,
  type SuspensionReason,
  type WhenUnavailable,
} from '@leasehold/protocol'
import { invalidArgument, LeaseholdError, NeverAdmittedError } from '../errors.js'
import { INTERNALS, type QuotaInternals } from '../quota/internals.js'
import { type Cause, describeRejection } from '../quota/results.js'
import type { Admission, Taken, TakeOptions, TryTakeResult, WaitingAdmitOptions } from '../quota/types.js'
import { parseWaitMs } from '../rpc/call-options.js'
import { checkOptionNames, type KnownOptions, PROCESS_WARNINGS } from '../util/unknown-options.js'
import { admitInFlight, DEFAULT_WAIT_MS, type MarkedAdmission } from './in-flight.js'
import {
  type Awaitable,
  callOrWarn,
  type KeyAndCost,
  type KeyAndCostOptions,
  NO_KEY,
  resolveKeyAndCost,
  type WithoutKey,
  warn,
} from './key-and-cost.js'

/** The part of a Leasehold client that the rate-limit adapters use. */
export interface Limiter {
  readonly closed?: boolean | undefined
  quota(name: string): {
    tryTake(tokens?: number): TryTakeResult
    take(tokens?: number, options?: TakeOptions): Promise<Taken>
  }
  admit(name: string, key?: string | null, cost?: number, options?: WaitingAdmitOptions): Promise<Admission>
}

/** What to do if the quota does not exist: pass the error to the framework, respond with 503, or allow the request. */
export type WhenMissing = 'error' | 'deny' | 'allow'

/** Options of `rateLimitHook` and `rateLimitMiddleware`, and the basis of those of `rateLimitFetch`. */
export interface RateLimitOptions<Request, Response = { readonly statusCode: number }>
  extends KeyAndCostOptions<Request> {
  /**
   * How long a request may wait for quota tokens or for the cluster's decision. May be `Infinity`. If it is set, a
   * request whose connection closes stops waiting, and is not charged.
   * @defaultValue `'250ms'`; with `key`, only for the decision, so an exhausted key is rejected at once
   */
  readonly wait?: Duration | undefined
  /**
   * The statuses that count against the limit, or a function that returns whether a response does. Needs `key`. Every
   * request is charged before its handler runs and refunded afterward, so concurrent requests cannot exceed the limit.
   * While requests in flight hold a key's tokens, others wait for a refund within `wait`, or get `Retry-After: 1`.
   * Such requests are marked under a second key of the quota, which can add a round trip but does not count as usage.
   *
   * A thrown error is judged by the response that the framework makes of it. A handler wrapped by `rateLimitFetch`
   * has none yet, so its error is judged as a 500, or always counts if it names its own response. An aborted request
   * always counts. For status 500, see `refund500`.
   * @defaultValue every response counts
   */
  readonly count?: readonly number[] | ((response: Response, request: Request) => Awaitable<boolean>) | undefined
  /**
   * Lets `count` decide about status 500, like any other. Set it only if callers cannot provoke a 500 that reveals
   * whether a guess was right.
   * @defaultValue `false`: a 500 always counts
   */
  readonly refund500?: boolean | undefined
  /**
   * What to do if the cluster does not decide in time: respond with 503 (`'deny'`) or allow the request (`'allow'`).
   * @defaultValue `'deny'`
   */
  readonly whenUnavailable?: WhenUnavailable | undefined
  /**
   * What to do if the quota does not exist. The default ensures that a misspelled name cannot disable the limit.
   * @defaultValue `'error'`
   */
  readonly whenMissing?: WhenMissing | undefined
  /**
   * Custom body for 429 responses. An object is sent as JSON and a string as plain text, with the usual rate-limit
   * headers. If the function throws, the problem document is sent.
   * @defaultValue the {@link Problem} document
   */
  readonly body?: object | string | ((problem: Problem, request: Request) => object | string) | undefined
}

/** The `application/problem+json` body of a rejected request. */
export interface Problem {
  readonly type: string
  readonly title: string
  readonly status: number
  readonly detail: string
  readonly code: string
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

export type Verdict =
  | { readonly passes: true; readonly headers: Headers; readonly end?: (refund: boolean) => void }
  | { readonly passes: false; readonly status: number; readonly headers: Headers; readonly body: Problem }

/** The options, for code that calls none of their callbacks. */
type AnyOptions = RateLimitOptions<never, never>

/** Returns a signal that aborts when the request's connection closes. Called only if the request may have to wait. */
export type DisconnectSignal = () => AbortSignal | undefined

/** Headers and serialized body of a response. */
export interface SerializedResponse {
  readonly headers: Headers
  readonly text: string
}

const DEFAULT_WAIT: Duration = `${DEFAULT_WAIT_MS}ms`
const NO_HEADERS: Headers = Object.freeze({})
const PASSES: Verdict = Object.freeze({ passes: true, headers: NO_HEADERS })
const PROBLEM = { 'content-type': 'application/problem+json' } as const
const TEXT = 'text/plain; charset=utf-8'
const JSON_TYPE = 'application/json; charset=utf-8'
/** The conventional status of a request whose client has gone. It appears only in logs. */
const CLIENT_CLOSED_REQUEST = 499
const DEFAULT_RETRY_AFTER_MS = 1_000

/** Codes of programming errors, which no retry can fix. */
const PROGRAMMING_ERRORS: ReadonlySet<ErrorCode> = new Set(['INVALID_ARGUMENT', 'TOO_LARGE'])

const OPTIONS: KnownOptions<AnyOptions> = {
  cost: true,
  key: true,
  plan: true,
  skip: true,
  withoutKey: true,
  wait: true,
  count: true,
  refund500: true,
  whenUnavailable: true,
  whenMissing: true,
  body: true,
}
const CHOICES = {
  withoutKey: ['share', 'pass', 'refuse'] satisfies WithoutKey[],
  whenMissing: ['error', 'deny', 'allow'] satisfies WhenMissing[],
}

/** Validates options at setup. An invalid one would otherwise fail only on a request, or go unnoticed. */
export function checkOptions(options: AnyOptions): void {
  checkOptionNames(PROCESS_WARNINGS, 'a rate limit', options, OPTIONS)
  for (const name of ['withoutKey', 'whenMissing'] as const) {
    const value = options[name]
    const choices: readonly string[] = CHOICES[name]
    if (value === undefined || choices.includes(value)) continue
    const message = `${name} must be one of ${choices.join(', ')}, not ${JSON.stringify(value)}`
    throw new LeaseholdError('INVALID_ARGUMENT', message, { executed: 'no' })
  }
  const waitMs = parseWaitMs(options.wait ?? DEFAULT_WAIT, 'wait')
  if (waitMs === Number.POSITIVE_INFINITY && options.whenUnavailable === 'allow')
    throw invalidArgument("wait: Infinity outlasts every outage, so whenUnavailable: 'allow' cannot apply; remove one")
  checkCount(options)
}

function checkCount({ count, key, refund500 = false }: AnyOptions): void {
  if (typeof refund500 !== 'boolean')
    throw invalidArgument(`refund500 must be true or false, not ${JSON.stringify(refund500)}`)
  if (refund500 && count === undefined) throw invalidArgument('refund500 needs count, such as count: [401]')
  if (count === undefined) return
  const isStatus = (status: number) => Number.isInteger(status) && status >= 200 && status <= 599
  if (typeof count !== 'function' && !(Array.isArray(count) && count.length > 0 && count.every(isStatus)))
    throw invalidArgument('count must be a function, or a list of HTTP statuses such as [401, 403]')
  if (key === undefined)
    throw invalidArgument(
      "count needs a key, because only a per-key quota can refund; for one bucket, use key: () => 'all'",
    )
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
  // Members before 0.4.0 report only `how`.
  if (admission.admitted && (admission.shadow || admission.how === 'shadow')) return NO_HEADERS
  const nextMs = admission.admitted ? admission.nextMs : admission.retryAfterMs
  const values = rateLimitHeaderValues(name, { ...admission, nextMs })
  const headers = { ratelimit: values.rateLimit, 'ratelimit-policy': values.policy }
  return admission.admitted ? headers : { ...headers, 'retry-after': retryAfter(admission.retryAfterMs) }
}

/** Serializes a rejection. A 429 uses the `body` option if that yields a body; all else uses the problem document. */
export function serializeRejection<Request>(
  { status, headers, body }: Extract<Verdict, { passes: false }>,
  { body: bodyOption }: RateLimitOptions<Request, never>,
  request: Request,
): SerializedResponse {
  const problem = { headers, text: JSON.stringify(body) }
  if (status !== 429) return problem
  const custom = callOrWarn('body', () => (typeof bodyOption === 'function' ? bodyOption(body, request) : bodyOption))
  if (typeof custom === 'string') return { headers: { ...headers, 'content-type': TEXT }, text: custom }
  const text = callOrWarn('body', () => JSON.stringify(custom))
  return typeof text === 'string' ? { headers: { ...headers, 'content-type': JSON_TYPE }, text } : problem
}

/**
 * Decides one request, synchronously if this process holds enough quota tokens. Throws or rejects with an error from
 * the application's callbacks, `INVALID_ARGUMENT`, `TOO_LARGE` or `QUOTA_NOT_FOUND`.
 */
export function decide<Request>(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<Request, never>,
  request: Request,
  disconnected: DisconnectSignal,
): Verdict | Promise<Verdict> {
  const keyAndCost = resolveKeyAndCost(options, request)
  return keyAndCost instanceof Promise
    ? keyAndCost.then((resolved) => charge(limiter, name, options, resolved, disconnected))
    : charge(limiter, name, options, keyAndCost, disconnected)
}

/**
 * Ends a request that passed, and refunds it if `count` returns false for its response. `sent` is undefined if there
 * is no response to judge, and the request then counts. Call it once. Never rejects.
 */
export async function endRequest<Request, Response>(
  { end }: Extract<Verdict, { passes: true }>,
  { count, refund500 }: RateLimitOptions<Request, Response>,
  request: Request,
  sent?: readonly [status: number, response: Response],
): Promise<void> {
  if (end === undefined) return
  let counts: boolean | undefined
  try {
    // Frameworks turn an unexpected exception into a 500 before middleware can see it.
    if (sent !== undefined && (sent[0] !== 500 || refund500))
      counts = typeof count === 'function' ? await count(sent[1], request) : count?.includes(sent[0])
  } catch (error) {
    warn('count', `throws: ${String(error)}`)
  }
  end(counts === false)
}

function charge(
  limiter: Limiter,
  name: string,
  options: AnyOptions,
  { cost, key, plan: found }: KeyAndCost,
  disconnected: DisconnectSignal,
): Verdict | Promise<Verdict> {
  if (cost === 0) return PASSES
  const { wait } = options
  const failed = (error: unknown) => handleError(name, options, error)
  if (key !== undefined) {
    const { withoutKey = 'share' } = options
    if (key === null && withoutKey === 'pass') return PASSES
    if (key === null && withoutKey === 'refuse') {
      return rejection('INVALID_ARGUMENT', `missing rate-limit key for ${name}`, {})
    }
    const bucket = key ?? NO_KEY
    const plan = found ?? undefined
    const verdictOf = found === null ? toVerdictWithoutPlan : toVerdict
    const admit = (options: WaitingAdmitOptions) => limiter.admit(name, bucket, cost, options)
    const admitOptions = wait === undefined ? { timeout: DEFAULT_WAIT } : { wait, signal: disconnected() }
    if (options.count === undefined)
      return admitKey(admit, name, plan, admitOptions).then((admission) => verdictOf(name, admission), failed)
    const quota = (limiter.quota(name) as { readonly [INTERNALS]?: QuotaInternals })[INTERNALS]
    if (quota === undefined) throw invalidArgument('count needs a Leasehold client as the limiter')
    const tracked = (options: WaitingAdmitOptions) => admitInFlight(quota, { key: bucket, cost }, options, admit)
    return admitKey(quota.clocks === undefined ? admit : tracked, name, plan, admitOptions).then((admission) => {
      const verdict = verdictOf(name, admission)
      return admission.admitted ? { ...verdict, end: endOf(quota, name, bucket, plan, admission) } : verdict
    }, failed)
  }
  // tryTake() does not distinguish a closed client from an outage.
  if (limiter.closed === true) return undecided(name, DEFAULT_RETRY_AFTER_MS)
  const quota = limiter.quota(name)
  const tried = tryTake(quota, cost)
  if (tried?.ok === true) return PASSES
  if (tried?.reason === 'unavailable' && wait !== Number.POSITIVE_INFINITY)
    return unavailable(name, options, tried.retryAfterMs)
  const takeOptions = wait === undefined ? { timeout: DEFAULT_WAIT } : { timeout: wait, signal: disconnected() }
  return quota.take(cost, takeOptions).then(() => PASSES, failed)
}

async function admitKey(
  admit: (options: WaitingAdmitOptions) => Promise<Admission>,
  name: string,
  plan: string | undefined,
  options: WaitingAdmitOptions,
): Promise<Admission> {
  try {
    return await admit(plan === undefined ? options : { ...options, plan })
  } catch (error) {
    // A full queue is not an outage. Otherwise a flood of requests could trigger `whenUnavailable: 'allow'`.
    if (options.wait !== undefined && error instanceof LeaseholdError && error.code === 'LIMIT_REACHED')
      return admitKey(admit, name, plan, { timeout: DEFAULT_WAIT })
    if (plan === undefined || !isProgrammingError(error)) throw error
    // The plan may come from the request, or may have just been removed. Fall back to the quota's own limit.
    const admission = await admitKey(admit, name, undefined, options)
    warn('plan', `is not defined in quota ${name}: ${JSON.stringify(plan.slice(0, 40))}`)
    return admission
  }
}

/** Returns the function that ends an admitted request. If its refund fails, the request stays counted. */
function endOf(
  quota: QuotaInternals,
  name: string,
  key: string,
  plan: string | undefined,
  admission: Extract<MarkedAdmission, { admitted: true }>,
) {
  const { taken, takenAtMs, unmark } = admission
  if (takenAtMs !== undefined) {
    return (refund: boolean): void => {
      if (!refund) unmark?.()
      else
        void quota.refund(key, taken, plan, takenAtMs).then((done) => {
          if (!done) warn('refund', `failed in quota ${name}`)
          unmark?.()
        })
    }
  }
  const reservation = quota.reservationOf(key, admission, plan)
  return (refund: boolean): void => {
    if (refund && reservation.tokens > 0)
      reservation.settle(0).catch((error: LeaseholdError) => {
        if (error.code !== 'CLOSED') warn('refund', `failed in quota ${name}: ${error.code}`)
      })
    unmark?.()
  }
}

/** Returns null on a Leasehold error. The cached limit may be stale, so the caller then asks the cluster. */
function tryTake(quota: ReturnType<Limiter['quota']>, cost: number): TryTakeResult | null {
  try {
    const internals = (quota as { readonly [INTERNALS]?: QuotaInternals })[INTERNALS]
    return internals?.tryBeforeTake?.(cost) ?? quota.tryTake(cost)
  } catch (error) {
    if (error instanceof LeaseholdError) return null
    throw error
  }
}

function toVerdict(name: string, admission: Admission): Verdict {
  const headers = rateLimitHeaders(name, admission)
  if (admission.admitted) return { passes: true, headers }
  return exceeded(name, headers, admission.retryAfterMs, admission)
}

/**
 * The request's plan is unknown, so the quota's own limit was used. A paying customer is often far above its allowance,
 * and must not be told to come back next month. Failing open would let callers who can break the lookup go unlimited.
 */
function toVerdictWithoutPlan(name: string, admission: Admission): Verdict {
  const allowances = admission.limits?.filter(({ kind }) => kind === 'allowance') ?? []
  if (admission.admitted) return allowances.length > 0 ? PASSES : toVerdict(name, admission)
  if (admission.reason === undefined && allowances.some(({ exhausted }) => exhausted))
    return undecided(name, DEFAULT_RETRY_AFTER_MS)
  return toVerdict(name, admission)
}

const isProgrammingError = (error: unknown): boolean =>
  error instanceof LeaseholdError && !(error instanceof NeverAdmittedError) && PROGRAMMING_ERRORS.has(error.code)

/** Converts a failed take or admit into a verdict. Rethrows programming errors. */
function handleError(name: string, options: AnyOptions, error: unknown): Verdict {
  if (!(error instanceof LeaseholdError)) throw error
  if (error instanceof NeverAdmittedError) {
    const { status, title } = ERRORS.QUOTA_EXCEEDED
    const { cost, limit, message: detail } = error
    const body = { type: 'about:blank', title, status, detail, code: 'QUOTA_EXCEEDED', retryable: false, cost, limit }
    return { passes: false, status, headers: PROBLEM, body }
  }
  if (isProgrammingError(error)) throw error
  if (error.code === 'ABORTED') return rejection('ABORTED', `the request was aborted while it waited for ${name}`, {})
  const afterMs = error.retryAfterMs ?? DEFAULT_RETRY_AFTER_MS
  if (error.code === 'QUOTA_EXCEEDED') {
    const headers = {
      ratelimit: rateLimit(name, { remaining: 0, resetMs: afterMs }),
      'retry-after': retryAfter(afterMs),
    }
    return exceeded(name, headers, afterMs, error as Cause)
  }
  if (error.code === 'QUOTA_NOT_FOUND') {
    const { whenMissing = 'error' } = options
    if (whenMissing === 'error') throw error
    warn('quota', `does not exist: ${name}`)
    return whenMissing === 'allow' ? PASSES : undecided(name, afterMs)
  }
  // These last as long as the client does, so `whenUnavailable: 'allow'` would disable the limit for good.
  if (error.code === 'CLOSED' || error.code === 'WRONG_CLUSTER') return undecided(name, afterMs)
  // Anyone who chooses keys, or sends enough requests, can cause this one.
  if (error.code === 'LIMIT_REACHED') {
    warn('quota', `cannot be used: ${error.message}`)
    return undecided(name, afterMs)
  }
  if (error.code === 'UNAUTHENTICATED' || error.code === 'FORBIDDEN') warn('quota', `may not be used: ${error.message}`)
  return unavailable(name, options, afterMs)
}

function unavailable(name: string, { whenUnavailable = 'deny' }: AnyOptions, afterMs: number): Verdict {
  return whenUnavailable === 'allow' ? PASSES : undecided(name, afterMs)
}

function undecided(name: string, afterMs: number): Verdict {
  const detail = `cannot check the rate limit ${name} right now`
  return rejection('NO_QUORUM', detail, { 'retry-after': retryAfter(afterMs) }, afterMs)
}

function exceeded(name: string, headers: Headers, afterMs: number, cause: Cause): Verdict {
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
