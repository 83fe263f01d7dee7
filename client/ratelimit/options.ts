/** The options of the rate-limit adapters, and their validation. */
import { inspect } from 'node:util'
import { type Duration, durationMs, type WhenUnavailable } from '@leasehold/protocol'
import { checked, invalidArgument, LeaseholdError } from '../errors.js'
import { parseWaitMs } from '../rpc/call-options.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { DEFAULT_WAIT_MS } from './in-flight.js'
import { type Awaitable, type KeyAndCostOptions, type WithoutKey, warn } from './key-and-cost.js'
import type { Problem } from './verdict.js'

/** What to do if the quota does not exist: pass the error to the framework, respond with 503, or allow the request. */
export type WhenMissing = 'error' | 'deny' | 'allow'

/** The same choices, if the cluster rejects the client's credential, or its role lacks `quota:take`. */
export type WhenForbidden = WhenMissing

/**
 * Options of `rateLimitHook` and `rateLimitMiddleware`, and the basis of those of `rateLimitFetch`. Callbacks may be
 * async.
 */
export interface RateLimitOptions<Request, Response = { readonly statusCode: number }>
  extends KeyAndCostOptions<Request> {
  /**
   * How long a request over the limit may wait for tokens. May be `Infinity`. If it is set, a request whose connection
   * closes stops waiting, and is not charged.
   * @defaultValue `'250ms'`. With `key`, the default is 0, so an exhausted key is rejected at once
   */
  readonly wait?: Duration | undefined
  /**
   * How long to wait for the cluster's decision. If you set it, this time is in addition to `wait`.
   * @defaultValue `'250ms'`. If you set a `wait` above 0, that one limit covers both the decision and the tokens
   */
  readonly timeout?: Duration | undefined
  /**
   * The statuses that count against the limit, or a function that returns whether a response does. Needs `key`. Every
   * request is charged before its handler runs and refunded afterward, so concurrent requests cannot exceed the limit.
   * While requests in flight hold a key's tokens, others wait for a refund within `wait`, or get `Retry-After: 1`.
   * Such requests are marked under a second key of the quota, which can add a round trip but does not count as usage.
   *
   * A thrown error is judged by the response that the framework makes of it. A handler wrapped by `rateLimitFetch`
   * has none yet, so its error is judged as a 500, or always counts if it names its own response. An aborted request
   * counts if the limit has passed it on. For status 500, see `refund500`.
   * @defaultValue every response counts
   */
  readonly count?: readonly number[] | ((response: Response, request: Request) => Awaitable<boolean>) | undefined
  /**
   * Also refunds the rates for a 500 that does not count. Set it only if callers cannot provoke a 500 that reveals
   * whether a guess was right.
   * @defaultValue `false`: such a 500 refunds only the allowances
   */
  readonly refund500?: boolean | undefined
  /**
   * What to do if the cluster does not decide in time: respond with 503 (`'deny'`) or allow the request (`'allow'`).
   * `'allow'` also covers an overloaded cluster. Once an outage has lasted a whole timeout, allowed requests do not wait.
   * `'deny'` also overrules a quota that fails open.
   * @defaultValue in an outage, the quota's setting as this client last saw it; otherwise `'deny'`
   */
  readonly whenUnavailable?: WhenUnavailable | undefined
  /**
   * What to do if the quota does not exist. The default ensures that a misspelled name cannot disable the limit.
   * @defaultValue `'error'`
   */
  readonly whenMissing?: WhenMissing | undefined
  /**
   * What to do on `FORBIDDEN` or `UNAUTHENTICATED`, or a proxy's 401 or 403. The default ensures that a missing
   * permission cannot disable the limit.
   * @defaultValue `'deny'`
   */
  readonly whenForbidden?: WhenForbidden | undefined
  /**
   * Custom body for 429 responses. An object is sent as JSON and a string as plain text, with the usual rate-limit
   * headers. The function may be async. If it throws or returns nothing, the problem document is sent.
   * @defaultValue the {@link Problem} document
   */
  readonly body?: object | string | ((problem: Problem, request: Request) => object | string) | undefined
}

/** The options, for code that calls none of their callbacks. */
export type AnyOptions = RateLimitOptions<never, never>

export const DEFAULT_WAIT: Duration = `${DEFAULT_WAIT_MS}ms`

export const OPTIONS: KnownOptions<AnyOptions> = {
  cost: true,
  key: true,
  plan: true,
  skip: true,
  withoutKey: true,
  wait: true,
  timeout: true,
  count: true,
  refund500: true,
  whenUnavailable: true,
  whenMissing: true,
  whenForbidden: true,
  body: true,
}
const CHOICES = {
  withoutKey: ['share', 'pass', 'refuse'] satisfies WithoutKey[],
  whenMissing: ['error', 'deny', 'allow'] satisfies WhenMissing[],
  whenForbidden: ['error', 'deny', 'allow'] satisfies WhenForbidden[],
}

/** Validates options at setup. An invalid one would otherwise fail only on a request, or go unnoticed. */
export function checkOptions(options: AnyOptions): void {
  checkOptionNames('a rate limit', options, OPTIONS)
  for (const name of ['withoutKey', 'whenMissing', 'whenForbidden'] as const) {
    const value = options[name]
    const choices: readonly string[] = CHOICES[name]
    if (value === undefined || choices.includes(value)) continue
    const message = `${name} must be one of ${choices.join(', ')}, not ${JSON.stringify(value)}`
    throw new LeaseholdError('INVALID_ARGUMENT', message, { executed: 'no' })
  }
  const waitMs = parseWaitMs(options.wait ?? DEFAULT_WAIT, 'wait')
  const timeoutMs = timeoutMsOf(options) ?? waitMs
  if (timeoutMs === Number.POSITIVE_INFINITY && options.whenUnavailable === 'allow')
    throw invalidArgument("wait: Infinity outlasts every outage, so whenUnavailable: 'allow' cannot apply; remove one")
  if (timeoutMs === Number.POSITIVE_INFINITY && options.whenUnavailable === 'deny')
    warn('whenUnavailable', 'has no effect in an outage, which wait: Infinity outlasts; add a timeout')
  checkCount(options)
  warnIfIneffective(options)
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

/** Returns undefined if `wait` also covers the decision. Throws INVALID_ARGUMENT. */
export function timeoutMsOf({ timeout, wait }: AnyOptions): number | undefined {
  if (timeout === undefined) return wait !== undefined && parseWaitMs(wait, 'wait') === 0 ? DEFAULT_WAIT_MS : undefined
  const timeoutMs = checked(() => durationMs(timeout, 'timeout'))
  if (timeoutMs === 0) throw invalidArgument("timeout must be above 0, such as '250ms'")
  return timeoutMs
}

/** These only warn, because a program that has them runs. */
function warnIfIneffective(options: AnyOptions): void {
  const { key, whenUnavailable = 'deny' } = options
  if (!CHOICES.whenMissing.includes(whenUnavailable))
    warn('whenUnavailable', `must be 'allow' or 'deny'; ${inspect(whenUnavailable)} counts as 'deny'`)
  for (const name of ['plan', 'withoutKey'] as const)
    if (key === undefined && options[name] !== undefined) warn(name, 'has no effect without the option key')
}
