/**
 * Runs the program's `skip`, `cost`, `key` and `plan` functions to find out what a request asks of a quota. If one of the
 * first three fails, the request must not go uncounted or undercharged, so the error is passed on.
 */
import { createHash } from 'node:crypto'
import { isWellFormed, LIMITS, utf8Bytes } from '@leasehold/protocol'
import { LeaseholdError } from '../errors.js'

const SKIPPED: KeyAndCost = Object.freeze({ cost: 0, key: undefined })

type Maybe<T> = T | PromiseLike<T>

/** A header's value, an id: what a key is made of, or a list of them. Undefined, null and what is empty are no key. */
export type Key = string | number | bigint | readonly string[] | null | undefined

/** Requests without a key share one bucket, pass uncounted, or are answered with 400. */
export type WithoutKey = 'share' | 'pass' | 'refuse'

export interface WishOptions<Request> {
  /** Tokens of a request; parts of one count as a whole one, and 0 takes nothing. 1 by default. */
  readonly cost?: number | ((request: Request) => Maybe<number>) | undefined
  /** Of a perKey quota: whose bucket. A member decides then. */
  readonly key?: ((request: Request) => Maybe<Key>) | undefined
  /** Under which of the quota's `plans` the key has its limit; undefined: under none. */
  readonly plan?: ((request: Request) => Maybe<string | undefined>) | undefined
  /** Requests that are not counted, and always pass. */
  readonly skip?: ((request: Request) => Maybe<boolean>) | undefined
  /**
   * What to do with a request that has no key. By default, requests for which `key` returns nothing share one bucket, and an
   * error thrown by `key` goes to the framework. If this option is set, it applies to both.
   */
  readonly withoutKey?: WithoutKey | undefined
}

/** `key`: null where the request has none, undefined where none is asked for. */
export interface KeyAndCost {
  readonly cost: number
  readonly key: string | null | undefined
  readonly plan?: string | undefined
}

/** Synchronous if the program's functions are and none of them throws. */
export function wishOf<Request>(options: WishOptions<Request>, request: Request): KeyAndCost | Promise<KeyAndCost> {
  const unlessSkipped = (skip: unknown) => (skip === true ? SKIPPED : countedWish(options, request))
  const skip = options.skip?.(request)
  return isPromise(skip) ? Promise.resolve(skip).then(unlessSkipped) : unlessSkipped(skip)
}

function countedWish<Request>(options: WishOptions<Request>, request: Request): KeyAndCost | Promise<KeyAndCost> {
  const { cost, key, plan, withoutKey } = options
  const parts = [
    evaluate(() => (typeof cost === 'function' ? cost(request) : (cost ?? 1)), costOf, rethrow),
    key === undefined ? undefined : evaluate(() => key(request), keyOf, withoutKey === undefined ? rethrow : noKey),
    plan === undefined ? undefined : evaluate(() => plan(request), planOf, noPlan),
  ] as const
  if (parts.some(isPromise)) return Promise.all(parts).then(wishFrom)
  return wishFrom(parts as Parts)
}

type Parts = readonly [cost: number, key: KeyAndCost['key'], plan: KeyAndCost['plan']]

const wishFrom = ([cost, key, plan]: Parts): KeyAndCost => ({ cost, key, plan })

/** Calls a function of the program and converts its result. `recover` handles an error of either step. Never throws. */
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

function noPlan(error: unknown): undefined {
  warn('plan', `throws: ${String(error)}`)
}

const invalid = (detail: string) =>
  new LeaseholdError('INVALID_ARGUMENT', `a rate limit's ${detail}`, { executed: 'no' })

/** Whole tokens. */
function costOf(value: unknown = 1): number {
  if (typeof value === 'number' && value >= 0) return Math.min(Math.ceil(value), LIMITS.quotaTokensMax)
  throw invalid(`cost must be a number of 0 or more, not ${typeof value === 'number' ? value : typeof value}`)
}

const planOf = (value: unknown): string | undefined => (typeof value === 'string' && value !== '' ? value : undefined)

/** As quotas take them: what is longer, or no text, is told apart by its hash. */
function keyOf(value: unknown): string | null {
  const text = textOf(value)
  if (text === null || text.trim() === '') return null
  if (text.length <= LIMITS.quotaKeyBytesMax && utf8Bytes(text) <= LIMITS.quotaKeyBytesMax && isWellFormed(text))
    return text
  return `sha256:${createHash('sha256').update(text, 'utf16le').digest('base64url')}`
}

function textOf(value: unknown): string | null {
  if (typeof value === 'string') return value
  if (typeof value === 'bigint' || (typeof value === 'number' && !Number.isNaN(value))) return String(value)
  if (Array.isArray(value)) return listOf(value.map(textOf))
  if (value === undefined || value === null || Number.isNaN(value)) return null
  throw invalid(`key must return a string, a number or an array of strings, not ${typeof value}`)
}

/** Where there are several, no text of one can pass for two: whoever chooses one must not get at another's bucket. None where all are missing. */
function listOf(texts: readonly (string | null)[]): string | null {
  if (texts.length < 2) return texts[0] ?? null
  if (texts.every((text) => text === null || text.trim() === '')) return null
  return texts.map((text) => (text ?? '').replace(/[%,]/g, encodeURIComponent)).join(', ')
}

const isPromise = (value: unknown): value is PromiseLike<unknown> =>
  typeof value === 'object' && value !== null && typeof (value as { then?: unknown }).then === 'function'

/** The result of a function of the program, or undefined, with a warning, if it throws. */
export function told(what: string, ask: () => unknown): unknown {
  try {
    return ask()
  } catch (error) {
    warn(what, `throws: ${String(error)}`)
    return undefined
  }
}

const warned = new Set<string>()
const WARNINGS_MAX = 100

/** Each once: whoever sends odd requests must not fill the log. */
export function warn(what: string, detail: string): void {
  const text = `a rate limit's ${what} ${detail}`
  if (warned.has(text) || warned.size >= WARNINGS_MAX) return
  warned.add(text)
  process.emitWarning(text, 'LeaseholdWarning')
}
