/**
 * Gets a request's key, cost and plan from the application's callbacks. An error from `skip`, `cost` or `key` is
 * propagated, so that the request cannot go uncounted or undercharged.
 */
import { createHash } from 'node:crypto'
import { joinKeyParts, keyOfText, LIMITS, NO_KEY } from '@leasehold/protocol'
import { LeaseholdError } from '../errors.js'
import { type IsCaller, networkIfCaller } from './caller-address.js'

const SKIPPED: KeyAndCost = Object.freeze({ cost: 0, key: undefined })

export type Awaitable<T> = T | PromiseLike<T>

/** A rate-limit key, such as a header value or an ID, or a list of parts. A nullish or blank value means no key. */
export type Key = string | number | bigint | readonly (string | number | null | undefined)[] | null | undefined

/** What to do with requests that have no key: share one bucket, pass uncounted, or respond with 400. */
export type WithoutKey = 'share' | 'pass' | 'refuse'

export interface KeyAndCostOptions<Request> {
  /**
   * Quota tokens to charge for a request. Fractions are rounded up, and 0 is free.
   * @defaultValue 1
   */
  readonly cost?: number | ((request: Request) => Awaitable<number>) | undefined
  /**
   * Selects the request's bucket in a `perKey` quota. With a key, the cluster decides each request. The caller's IPv6
   * address becomes its /64 network, as with `addressKey`. An EUI-64 device ID is not treated as an address.
   * @defaultValue all requests take from one shared quota, and this process decides locally
   */
  readonly key?: ((request: Request) => Awaitable<Key>) | undefined
  /**
   * Selects one of the quota's `plans`. If it returns nothing, no plan is used. If it throws, or returns anything but a
   * known name, a quota without allowances applies its own limits. A quota with allowances then responds with 503, or
   * uses the key's assigned plan if it has one.
   */
  readonly plan?: ((request: Request) => Awaitable<string | undefined>) | undefined
  /** Returns `true` for requests that always pass and are not counted. */
  readonly skip?: ((request: Request) => Awaitable<boolean>) | undefined
  /**
   * What to do with a request that has no key. If set, it also applies when `key` throws. If unset, an error thrown by
   * `key` goes to the framework.
   * @defaultValue `'refuse'` on a quota with allowances, and otherwise `'share'`
   */
  readonly withoutKey?: WithoutKey | undefined
}

/** What to charge for a request. `key` is null if the request has none, and undefined without the `key` option. */
export interface KeyAndCost {
  readonly cost: number
  readonly key: string | null | undefined
  /** Null if the `plan` option failed. */
  readonly plan?: string | null | undefined
}

/** Runs the callbacks. The result is synchronous if they all are and none throws. */
export function resolveKeyAndCost<Request>(
  options: KeyAndCostOptions<Request>,
  request: Request,
  isCaller: IsCaller,
): KeyAndCost | Promise<KeyAndCost> {
  const unlessSkipped = (skip: unknown) => {
    if (skip === true) return SKIPPED
    if (skip) warn('skip', `returned ${typeOf(skip)}, so the request is limited; return true to skip it`)
    return evaluateCallbacks(options, request, isCaller)
  }
  const skip = options.skip?.(request)
  return isPromise(skip) ? Promise.resolve(skip).then(unlessSkipped) : unlessSkipped(skip)
}

function evaluateCallbacks<Request>(
  options: KeyAndCostOptions<Request>,
  request: Request,
  isCaller: IsCaller,
): KeyAndCost | Promise<KeyAndCost> {
  const { cost, key, plan, withoutKey } = options
  const toKey = (value: unknown) => keyOf(value, isCaller)
  const results = [
    evaluate(() => (typeof cost === 'function' ? cost(request) : (cost ?? 1)), toCost, rethrow),
    key === undefined ? undefined : evaluate(() => key(request), toKey, withoutKey === undefined ? rethrow : noKey),
    plan === undefined ? undefined : evaluate<KeyAndCost['plan']>(() => plan(request), toPlan, noPlan),
  ] as const
  if (results.some(isPromise)) return Promise.all(results).then(toKeyAndCost)
  return toKeyAndCost(results as CallbackResults)
}

type CallbackResults = readonly [cost: number, key: KeyAndCost['key'], plan: KeyAndCost['plan']]

const toKeyAndCost = ([cost, key, plan]: CallbackResults): KeyAndCost => ({ cost, key, plan })

/** Calls a callback and converts its result. `recover` handles an error from either step. Never throws. */
function evaluate<T>(
  call: () => unknown,
  convert: (value: unknown) => T,
  recover: (error: unknown) => T | Promise<T>,
): T | Promise<T> {
  try {
    const value = call()
    return isPromise(value) ? Promise.resolve(value).then(convert).catch(recover) : convert(value)
  } catch (error) {
    return recover(error)
  }
}

/** Rejects instead of throwing, so that `Promise.all` also observes a rejection of the other functions. */
const rethrow = (error: unknown): Promise<never> => Promise.reject(error)

function noKey(error: unknown): null {
  warn('key', `throws: ${String(error)}`)
  return null
}

function noPlan(error: unknown): null {
  warn('plan', `throws: ${String(error)}`)
  return null
}

const invalid = (detail: string) =>
  new LeaseholdError('INVALID_ARGUMENT', `a rate limit's ${detail}`, { executed: 'no' })

/** Validates a cost and rounds it up to whole quota tokens. */
function toCost(value: unknown): number {
  if (typeof value === 'number' && value >= 0) return Math.min(Math.ceil(value), LIMITS.quotaTokensMax)
  throw invalid(`cost must be a number of 0 or more, not ${typeof value === 'number' ? value : typeof value}`)
}

function toPlan(value: unknown): KeyAndCost['plan'] {
  if (typeof value === 'string') return value || undefined
  if (!value && value !== 0) return undefined
  warn('plan', `returned ${typeOf(value)}, so the plan is unknown; return its name as a string`)
  return null
}

/**
 * Returns the quota key that the middleware uses for a result of its `key` option. Pass it to `block()`, `resetKey()`,
 * `subscribe()` or `getKey()`. It differs from that result for a list, for a string over 255 bytes, and for an IPv6
 * address. Unlike the middleware, it cannot tell whether an IPv6 address is the caller's, so it turns every one into
 * its network.
 *
 * @example
 * ```ts
 * await client.quota('logins').block(rateLimitKey([user, addressKey(ip)]), '15m')
 * ```
 */
export function rateLimitKey(key: Key): string {
  return keyOf(key, () => true) ?? NO_KEY
}

const keyOf = (value: unknown, isCaller: IsCaller): string | null =>
  keyOfText(stringifyKey(value, isCaller), createHash)

function stringifyKey(value: unknown, isCaller: IsCaller): string | null {
  if (typeof value === 'string') return networkIfCaller(value, isCaller)
  if (typeof value === 'bigint' || (typeof value === 'number' && !Number.isNaN(value))) return String(value)
  if (Array.isArray(value)) return joinKeyParts(value.map((part) => stringifyKey(part, isCaller)))
  if (Number.isNaN(value)) warn('key', 'returned NaN, which counts as no key')
  if (value === undefined || value === null || Number.isNaN(value)) return null
  throw invalid(`key must return a string, a number or an array of strings, not ${typeof value}`)
}

export const isPromise = (value: unknown): value is PromiseLike<unknown> =>
  typeof value === 'object' && value !== null && typeof (value as { then?: unknown }).then === 'function'

/** Such as `String` or `Array`. Warnings omit the value, which may be a secret, and differs between requests. */
export const typeOf = (value: unknown): string => Object.prototype.toString.call(value).slice('[object '.length, -1)

const warned = new Map<string, Set<string>>()
const WARNINGS_MAX = 100

/** Emits each distinct warning once. Each subject has a cap, so malformed requests cannot flood the log or mute others. */
export function warn(what: string, detail: string): void {
  const details = warned.getOrInsert(what, new Set())
  if (details.has(detail) || details.size >= WARNINGS_MAX) return
  details.add(detail)
  process.emitWarning(`a rate limit's ${what} ${detail}`, 'LeaseholdWarning')
}
