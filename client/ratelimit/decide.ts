/**
 * A quota in front of a request: whether it passes, and what is said about it in headers. Decided in this process from tokens that it holds, or by a
 * member, where there is a key. Who made the request hears of a denial; who wrote the program, of a mistake in it.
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
import { ASIDE, heedOptions, type Known } from '../options.js'
import type { Admission, AdmitOptions, Taken, TakeOptions, TryTaken } from '../quotatypes.js'
import { told, type Wish, type WishOptions, warn, wishOf } from './wish.js'

/** What of a client is needed here. */
export interface Limiter {
  quota(name: string): {
    tryTake(tokens?: number): TryTaken
    take(tokens?: number, options?: TakeOptions): Promise<Taken>
  }
  admit(name: string, key?: string | null, cost?: number, options?: AdmitOptions): Promise<Admission>
}

/** What becomes of requests without a key: all of them share one bucket, they pass, or they are answered 400. */
export type WithoutKey = 'share' | 'pass' | 'refuse'

export interface RateLimitOptions<Request> extends WishOptions<Request> {
  /** Where `key` finds none. `share` by default: nobody gets around a limit by leaving his key out. */
  readonly withoutKey?: WithoutKey
  /** How long a request may wait for its turn, or for a member's answer. 250 ms by default. */
  readonly wait?: Duration
  /** Where nobody can say, or there is no such quota: 503, or let it pass. `deny` by default. */
  readonly whenUnavailable?: WhenUnavailable
  /** What a 429 says instead of its problem document: an object is JSON, a string plain text. The headers stay. */
  readonly body?: object | string | ((problem: Problem, request: Request) => object | string)
}

/** What a request that does not pass is answered with. */
export interface Problem {
  readonly type: string
  readonly title: string
  readonly status: number
  readonly detail: string
  readonly code: string
  readonly retryable: boolean
  readonly retryAfterMs?: number
  /** Where no waiting helps: tokens that were asked for, and how many can ever be. */
  readonly cost?: number
  readonly limit?: number
}

export type Headers = Readonly<Record<string, string>>

export type Verdict =
  | { readonly passes: true; readonly headers: Headers }
  | { readonly passes: false; readonly status: number; readonly headers: Headers; readonly body: Problem }

/** As it is sent. */
export interface Written {
  readonly headers: Headers
  readonly text: string
}

const WAIT = '250ms'
const NO_HEADERS: Headers = Object.freeze({})
const PASSES: Verdict = Object.freeze({ passes: true, headers: NO_HEADERS })
const PROBLEM = { 'content-type': 'application/problem+json' } as const
const TEXT = 'text/plain; charset=utf-8'
const JSON_TYPE = 'application/json; charset=utf-8'
/** The bucket of all requests without one. */
const NO_KEY = '(no key)'
const AFTER_MS = 1_000

/** Errors that only a change of the program mends. */
const MISTAKES: ReadonlySet<ErrorCode> = new Set(['INVALID_ARGUMENT', 'TOO_LARGE'])

const OPTIONS: Known<RateLimitOptions<never>> = {
  ...{ cost: true, key: true, plan: true, skip: true },
  ...{ withoutKey: true, wait: true, whenUnavailable: true, body: true },
}
const WITHOUT_KEY: ReadonlySet<unknown> = new Set<WithoutKey>(['share', 'pass', 'refuse'])

/** Throws what would otherwise be found out by requests, or by nobody. */
export function checkOptions(options: RateLimitOptions<never>): void {
  heedOptions(ASIDE, 'a rate limit', options, OPTIONS)
  const { withoutKey = 'share' } = options
  if (WITHOUT_KEY.has(withoutKey)) return
  const message = `withoutKey must be share, pass or refuse, not ${JSON.stringify(withoutKey)}`
  throw new LeaseholdError('INVALID_ARGUMENT', message, { executed: 'no' })
}

/** What a member's decision says in headers: RateLimit, RateLimit-Policy and, where it is a denial, Retry-After. */
export function rateLimitHeaders(name: string, admission: Admission): Headers {
  const nextMs = admission.admitted ? admission.nextMs : admission.retryAfterMs
  const { limit, windowMs } = admission
  const headers = {
    ratelimit: rateLimit(name, { ...admission, nextMs }),
    'ratelimit-policy': rateLimitPolicy(name, limit, windowMs === undefined ? null : limit / windowMs),
  }
  return admission.admitted ? headers : { ...headers, 'retry-after': retryAfter(admission.retryAfterMs) }
}

/** The answer to a request that does not pass. Where the program's own words cannot be had, it is the problem document. */
export function written<Request>(
  { status, headers, body }: Extract<Verdict, { passes: false }>,
  { body: own }: RateLimitOptions<Request>,
  request: Request,
): Written {
  const problem = { headers, text: JSON.stringify(body) }
  if (status !== 429) return problem
  const words = told('body', () => (typeof own === 'function' ? own(body, request) : own))
  if (typeof words === 'string') return { headers: { ...headers, 'content-type': TEXT }, text: words }
  const text = told('body', () => JSON.stringify(words))
  return typeof text === 'string' ? { headers: { ...headers, 'content-type': JSON_TYPE }, text } : problem
}

/** At once where this process has the tokens. Throws, or rejects with, LeaseholdError for a mistake of the program: INVALID_ARGUMENT. */
export function decide<Request>(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<Request>,
  request: Request,
): Verdict | Promise<Verdict> {
  const wish = wishOf(options, request)
  return wish instanceof Promise
    ? wish.then((made) => judge(limiter, name, options, made))
    : judge(limiter, name, options, wish)
}

function judge(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<never>,
  { cost, key, plan }: Wish,
): Verdict | Promise<Verdict> {
  if (cost === 0) return PASSES
  const timeout = options.wait ?? WAIT
  const failed = (error: unknown) => outcomeOf(name, options, error)
  if (key !== undefined) {
    const { withoutKey = 'share' } = options
    if (key === null && withoutKey === 'pass') return PASSES
    if (key === null && withoutKey === 'refuse') {
      return refusal('INVALID_ARGUMENT', `the request does not say whose limit of ${name} it counts for`, {})
    }
    const admit = (options: AdmitOptions) => limiter.admit(name, key ?? NO_KEY, cost, options)
    const admitted =
      plan === undefined
        ? admit({ timeout })
        : admit({ timeout, plan }).catch((error) => {
            if (!isMistake(error)) throw error
            // It came with the request, or was taken out of the quota meanwhile: whoever has it is held to the quota's own limit.
            return admit({ timeout }).then((admission) => {
              warn('plan', `is none of ${name}: ${JSON.stringify(plan.slice(0, 40))}`)
              return admission
            })
          })
    return admitted.then((admission) => asked(name, admission), failed)
  }
  const quota = limiter.quota(name)
  const tried = tryTake(quota, cost)
  if (tried?.ok === true) return PASSES
  if (tried?.reason === 'unavailable') return unavailable(name, options, tried.retryAfterMs)
  return quota.take(cost, { timeout }).then(() => PASSES, failed)
}

/** Null where it throws: a limit may have been raised since, so a member is asked. */
function tryTake(quota: ReturnType<Limiter['quota']>, cost: number): TryTaken | null {
  try {
    return quota.tryTake(cost)
  } catch (error) {
    if (error instanceof LeaseholdError) return null
    throw error
  }
}

function asked(name: string, admission: Admission): Verdict {
  const headers = rateLimitHeaders(name, admission)
  if (admission.admitted) return { passes: true, headers }
  return refusal('QUOTA_EXCEEDED', `${name} is used up`, headers, admission.retryAfterMs)
}

const isMistake = (error: unknown): boolean =>
  error instanceof LeaseholdError && !(error instanceof NeverAdmittedError) && MISTAKES.has(error.code)

/** Throws what is a mistake. */
function outcomeOf(name: string, options: RateLimitOptions<never>, error: unknown): Verdict {
  if (!(error instanceof LeaseholdError)) throw error
  if (error instanceof NeverAdmittedError) {
    const { status, title } = ERRORS.QUOTA_EXCEEDED
    const { cost, limit, message: detail } = error
    const body = { type: 'about:blank', title, status, detail, code: 'QUOTA_EXCEEDED', retryable: false, cost, limit }
    return { passes: false, status, headers: PROBLEM, body }
  }
  if (isMistake(error)) throw error
  const afterMs = error.retryAfterMs ?? AFTER_MS
  if (error.code === 'QUOTA_EXCEEDED') {
    const headers = {
      ratelimit: rateLimit(name, { remaining: 0, resetMs: afterMs }),
      'retry-after': retryAfter(afterMs),
    }
    return refusal('QUOTA_EXCEEDED', `${name} is used up`, headers, afterMs)
  }
  if (error.code === 'QUOTA_NOT_FOUND') warn('quota', `is not there: ${name}`)
  if (error.code === 'UNAUTHENTICATED' || error.code === 'FORBIDDEN') warn('quota', `may not be used: ${error.message}`)
  return unavailable(name, options, afterMs)
}

function unavailable(name: string, { whenUnavailable = 'deny' }: RateLimitOptions<never>, afterMs: number): Verdict {
  if (whenUnavailable === 'allow') return PASSES
  const detail = `nobody can say now whether ${name} admits it`
  return refusal('NO_QUORUM', detail, { 'retry-after': retryAfter(afterMs) }, afterMs)
}

function refusal(code: ErrorCode, detail: string, headers: Headers, afterMs?: number): Verdict {
  const { status, title, retryable } = ERRORS[code]
  const later = afterMs === undefined ? {} : { retryAfterMs: Math.ceil(afterMs) }
  const body = { type: 'about:blank', title, status, detail, code, retryable, ...later }
  return { passes: false, status, headers: { ...headers, ...PROBLEM }, body }
}
