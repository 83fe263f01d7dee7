/**
 * Decides whether an HTTP request passes a rate limit, and builds the response headers. A shared quota is decided
 * locally from prefetched tokens if possible; a per-key quota is decided by the cluster. Denials become HTTP
 * responses, while programming errors are thrown to the application.
 */
import {
  type Duration,
  ERRORS,
  type ErrorCode,
  rateLimit,
  rateLimitPolicy,
  retryAfter,
  type WhenUnavailable,
} from '@leasehold/protocol'
import { LeaseholdError, NeverAdmittedError } from '../errors.js'
import type { Admission, AdmitOptions, Taken, TakeOptions, TryTakeResult } from '../quota/types.js'
import { checkOptionNames, type KnownOptions, PROCESS_WARNINGS } from '../util/unknown-options.js'
import {
  callOrWarn,
  type KeyAndCost,
  type KeyAndCostOptions,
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
  admit(name: string, key?: string | null, cost?: number, options?: AdmitOptions): Promise<Admission>
}

/** What to do if the quota does not exist: pass the error to the framework, respond with 503, or allow the request. */
export type WhenMissing = 'error' | 'deny' | 'allow'

/** Options of `rateLimitHook` and `rateLimitMiddleware`. */
export interface RateLimitOptions<Request> extends KeyAndCostOptions<Request> {
  /**
   * How long a request may wait for quota tokens or for the cluster's decision.
   * @defaultValue `'250ms'`
   */
  readonly wait?: Duration | undefined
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
  /** The quota tokens requested. Present only if the quota can never admit that many. */
  readonly cost?: number
  /** The highest cost that the quota can admit. Present together with `cost`. */
  readonly limit?: number
}

/** Response headers, by lowercase name. */
export type Headers = Readonly<Record<string, string>>

export type Verdict =
  | { readonly passes: true; readonly headers: Headers }
  | { readonly passes: false; readonly status: number; readonly headers: Headers; readonly body: Problem }

/** Headers and serialized body of a response. */
export interface SerializedResponse {
  readonly headers: Headers
  readonly text: string
}

const DEFAULT_WAIT = '250ms'
const NO_HEADERS: Headers = Object.freeze({})
const PASSES: Verdict = Object.freeze({ passes: true, headers: NO_HEADERS })
const PROBLEM = { 'content-type': 'application/problem+json' } as const
const TEXT = 'text/plain; charset=utf-8'
const JSON_TYPE = 'application/json; charset=utf-8'
/** Key of the bucket shared by all requests that have no key. */
const NO_KEY = '(no key)'
const DEFAULT_RETRY_AFTER_MS = 1_000

/** Codes of programming errors, which no retry can fix. */
const PROGRAMMING_ERRORS: ReadonlySet<ErrorCode> = new Set(['INVALID_ARGUMENT', 'TOO_LARGE'])

const OPTIONS: KnownOptions<RateLimitOptions<never>> = {
  cost: true,
  key: true,
  plan: true,
  skip: true,
  withoutKey: true,
  wait: true,
  whenUnavailable: true,
  whenMissing: true,
  body: true,
}
const CHOICES = {
  withoutKey: ['share', 'pass', 'refuse'] satisfies WithoutKey[],
  whenMissing: ['error', 'deny', 'allow'] satisfies WhenMissing[],
}

/** Validates options at setup. An invalid one would otherwise fail only on a request, or go unnoticed. */
export function checkOptions(options: RateLimitOptions<never>): void {
  checkOptionNames(PROCESS_WARNINGS, 'a rate limit', options, OPTIONS)
  for (const name of ['withoutKey', 'whenMissing'] as const) {
    const value = options[name]
    const choices: readonly string[] = CHOICES[name]
    if (value === undefined || choices.includes(value)) continue
    const message = `${name} must be one of ${choices.join(', ')}, not ${JSON.stringify(value)}`
    throw new LeaseholdError('INVALID_ARGUMENT', message, { executed: 'no' })
  }
}

/**
 * Builds the `RateLimit` and `RateLimit-Policy` headers for a decision, plus `Retry-After` for a denial. Use it if you
 * call `client.admit()` and write the response yourself.
 *
 * @example
 * ```ts
 * const admission = await client.admit('api', customerId)
 * reply.headers(rateLimitHeaders('api', admission))
 * if (!admission.admitted) return reply.code(429).send()
 * ```
 */
export function rateLimitHeaders(name: string, admission: Admission): Headers {
  const nextMs = admission.admitted ? admission.nextMs : admission.retryAfterMs
  const { limit, windowMs } = admission
  const headers = {
    ratelimit: rateLimit(name, { ...admission, nextMs }),
    'ratelimit-policy': rateLimitPolicy(name, limit, windowMs === undefined ? null : limit / windowMs),
  }
  return admission.admitted ? headers : { ...headers, 'retry-after': retryAfter(admission.retryAfterMs) }
}

/** Serializes a rejection. A 429 uses the `body` option if that yields a body; all else uses the problem document. */
export function serializeRejection<Request>(
  { status, headers, body }: Extract<Verdict, { passes: false }>,
  { body: bodyOption }: RateLimitOptions<Request>,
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
  options: RateLimitOptions<Request>,
  request: Request,
): Verdict | Promise<Verdict> {
  const keyAndCost = resolveKeyAndCost(options, request)
  return keyAndCost instanceof Promise
    ? keyAndCost.then((resolved) => charge(limiter, name, options, resolved))
    : charge(limiter, name, options, keyAndCost)
}

function charge(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<never>,
  { cost, key, plan }: KeyAndCost,
): Verdict | Promise<Verdict> {
  if (cost === 0) return PASSES
  const timeout = options.wait ?? DEFAULT_WAIT
  const failed = (error: unknown) => handleError(name, options, error)
  if (key !== undefined) {
    const { withoutKey = 'share' } = options
    if (key === null && withoutKey === 'pass') return PASSES
    if (key === null && withoutKey === 'refuse') {
      return rejection('INVALID_ARGUMENT', `missing rate-limit key for ${name}`, {})
    }
    const admit = (options: AdmitOptions) => limiter.admit(name, key ?? NO_KEY, cost, options)
    const admitted =
      plan === undefined
        ? admit({ timeout })
        : admit({ timeout, plan }).catch((error) => {
            if (!isProgrammingError(error)) throw error
            // The plan may come from the request, or may have just been removed. Fall back to the quota's own limit.
            return admit({ timeout }).then((admission) => {
              warn('plan', `is not defined in quota ${name}: ${JSON.stringify(plan.slice(0, 40))}`)
              return admission
            })
          })
    return admitted.then((admission) => toVerdict(name, admission), failed)
  }
  // tryTake() does not distinguish a closed client from an outage.
  if (limiter.closed === true) return undecided(name, DEFAULT_RETRY_AFTER_MS)
  const quota = limiter.quota(name)
  const tried = tryTake(quota, cost)
  if (tried?.ok === true) return PASSES
  if (tried?.reason === 'unavailable') return unavailable(name, options, tried.retryAfterMs)
  return quota.take(cost, { timeout }).then(() => PASSES, failed)
}

/** Returns null on a Leasehold error. The cached limit may be stale, so the caller then asks the cluster. */
function tryTake(quota: ReturnType<Limiter['quota']>, cost: number): TryTakeResult | null {
  try {
    return quota.tryTake(cost)
  } catch (error) {
    if (error instanceof LeaseholdError) return null
    throw error
  }
}

function toVerdict(name: string, admission: Admission): Verdict {
  const headers = rateLimitHeaders(name, admission)
  if (admission.admitted) return { passes: true, headers }
  return rejection('QUOTA_EXCEEDED', `${name} is used up`, headers, admission.retryAfterMs)
}

const isProgrammingError = (error: unknown): boolean =>
  error instanceof LeaseholdError && !(error instanceof NeverAdmittedError) && PROGRAMMING_ERRORS.has(error.code)

/** Converts a failed take or admit into a verdict. Rethrows programming errors. */
function handleError(name: string, options: RateLimitOptions<never>, error: unknown): Verdict {
  if (!(error instanceof LeaseholdError)) throw error
  if (error instanceof NeverAdmittedError) {
    const { status, title } = ERRORS.QUOTA_EXCEEDED
    const { cost, limit, message: detail } = error
    const body = { type: 'about:blank', title, status, detail, code: 'QUOTA_EXCEEDED', retryable: false, cost, limit }
    return { passes: false, status, headers: PROBLEM, body }
  }
  if (isProgrammingError(error)) throw error
  const afterMs = error.retryAfterMs ?? DEFAULT_RETRY_AFTER_MS
  if (error.code === 'QUOTA_EXCEEDED') {
    const headers = {
      ratelimit: rateLimit(name, { remaining: 0, resetMs: afterMs }),
      'retry-after': retryAfter(afterMs),
    }
    return rejection('QUOTA_EXCEEDED', `${name} is used up`, headers, afterMs)
  }
  if (error.code === 'QUOTA_NOT_FOUND') {
    const { whenMissing = 'error' } = options
    if (whenMissing === 'error') throw error
    warn('quota', `does not exist: ${name}`)
    return whenMissing === 'allow' ? PASSES : undecided(name, afterMs)
  }
  // These last as long as the client does, so `whenUnavailable: 'allow'` would disable the limit for good.
  if (error.code === 'CLOSED' || error.code === 'WRONG_CLUSTER') return undecided(name, afterMs)
  if (error.code === 'UNAUTHENTICATED' || error.code === 'FORBIDDEN') warn('quota', `may not be used: ${error.message}`)
  return unavailable(name, options, afterMs)
}

function unavailable(name: string, { whenUnavailable = 'deny' }: RateLimitOptions<never>, afterMs: number): Verdict {
  return whenUnavailable === 'allow' ? PASSES : undecided(name, afterMs)
}

function undecided(name: string, afterMs: number): Verdict {
  const detail = `cannot check the rate limit ${name} right now`
  return rejection('NO_QUORUM', detail, { 'retry-after': retryAfter(afterMs) }, afterMs)
}

function rejection(code: ErrorCode, detail: string, headers: Headers, afterMs?: number): Verdict {
  const { status, title, retryable } = ERRORS[code]
  const retryFields = afterMs === undefined ? {} : { retryAfterMs: Math.ceil(afterMs) }
  const body = { type: 'about:blank', title, status, detail, code, retryable, ...retryFields }
  return { passes: false, status, headers: { ...headers, ...PROBLEM }, body }
}
