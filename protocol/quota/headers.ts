/**
 * Formats the RateLimit, RateLimit-Policy (IETF draft, structured fields) and Retry-After headers. Quota names contain
 * no characters that need escaping in a quoted string.
 *
 * Invariant: in a denial, Retry-After equals the `t` of the first item, and no item that lacks tokens has a later `t`.
 * An item lacks tokens if it has none, or the denial lists it as exhausted. So a caller that obeys the items retries at
 * the same time as one that obeys Retry-After.
 */
import type { LimitState } from './limit-state.js'

/** Of both values. nginx fails a response that has 4 KiB of headers, and a gateway might then fail open. */
const HEADER_BYTES_MAX = 2_560

/** The state of a bucket, as reported in rate limit headers. */
export interface RateLimitState {
  /** Tokens left in the bucket. */
  readonly remaining: number
  /** Capacity of the bucket. */
  readonly limit: number
  /** Time until the bucket is full again. */
  readonly resetMs: number
  /** Time until more tokens are available; after a denial, its `retryDelayMs`. */
  readonly nextMs?: number | undefined
  /** The time in which an empty bucket fills, if known. */
  readonly windowMs?: number | undefined
  /** Each rate and allowance, unless the only limit is one rate. */
  readonly limits?: readonly LimitState[] | undefined
}

/**
 * The values of the RateLimit and RateLimit-Policy headers. The first item of each describes all limits together. One
 * item per limit follows, such as `"api:1m"` or `"api:month"`. Its `t` is the time until that limit is whole again, but
 * no later than the first item's if it lacks tokens. They are omitted if a very long name would make them exceed
 * HEADER_BYTES_MAX.
 */
export function rateLimitHeaderValues(
  name: string,
  state: RateLimitState,
): { readonly rateLimit: string; readonly policy: string } {
  const { limit, windowMs, resetMs, nextMs = resetMs, limits = [] } = state
  const smallest = limits.find((one) => one.limit === limit && one.windowMs === windowMs)
  const first = { rateLimit: rateLimit(name, state), policy: policyItem(name, smallest ?? state) }
  let { rateLimit: states, policy: policies } = first
  for (const one of limits) {
    const untilMs = lacksTokens(one) ? Math.min(one.resetMs, nextMs) : one.resetMs
    states += `, ${rateLimit(`${name}:${one.name}`, { remaining: one.remaining, resetMs: untilMs })}`
    policies += `, ${policyItem(`${name}:${one.name}`, one)}`
  }
  return states.length + policies.length <= HEADER_BYTES_MAX ? { rateLimit: states, policy: policies } : first
}

/**
 * How long a denied caller must wait; at least 1 ms. The retry time of a pause or block covers only that, so it is
 * extended until each limit that lacks tokens has more.
 */
export function retryDelayMs(denial: {
  readonly retryAfterMs: number
  readonly reason?: string | undefined
  readonly limits?: readonly LimitState[] | undefined
}): number {
  const { retryAfterMs, reason, limits = [] } = denial
  const lacking = reason === undefined ? [] : limits.filter(lacksTokens)
  return Math.max(1, retryAfterMs, ...lacking.map(nextTokenMs))
}

/** The allowance that no new window makes large enough for the cost, unless a pause or block caused the denial. */
export function allowanceBelow(
  cost: number,
  denial: { readonly reason?: string | undefined; readonly limits?: readonly LimitState[] | undefined },
): LimitState | undefined {
  if (denial.reason !== undefined) return undefined
  return denial.limits?.find(({ kind, limit }) => kind === 'allowance' && limit < cost)
}

export function describeAllowanceBelow(quota: string, cost: number, { name, limit }: LimitState): string {
  return `a cost of ${cost} exceeds the whole allowance of ${quota}, ${limit} per ${name}, so waiting will not help`
}

const lacksTokens = ({ remaining, exhausted }: LimitState): boolean => exhausted || remaining < 1

/** A bucket refills evenly, so its next token arrives before it is full by the refill time of all later ones. */
function nextTokenMs({ kind, limit, remaining, windowMs, resetMs }: LimitState): number {
  return kind === 'allowance' ? resetMs : Math.ceil(resetMs - ((limit - remaining - 1) * windowMs) / limit)
}

function policyItem(
  name: string,
  { kind, limit, windowMs }: Pick<RateLimitState, 'limit' | 'windowMs'> & Partial<Pick<LimitState, 'kind'>>,
): string {
  if (!windowMs) return rateLimitPolicy(name, limit, null)
  if (kind === 'allowance' || limit === 0) return `"${name}";q=${integer(limit)};w=${wholeSeconds(windowMs)}`
  return rateLimitPolicy(name, limit, limit / windowMs)
}

/** The RateLimit header. `r`: tokens left. `t`: seconds until more are available, or else until the bucket is full. */
export function rateLimit(
  name: string,
  { remaining, resetMs, nextMs = resetMs }: Pick<RateLimitState, 'remaining' | 'resetMs' | 'nextMs'>,
): string {
  return `"${name}";r=${integer(remaining)};t=${wholeSeconds(nextMs)}`
}

/** Floating-point error in a rate must not change a whole number. */
const EPSILON = 1e-9
/** The policy states at least this share of the real rate. */
const ACCURACY = 0.99

/**
 * The sustained rate, as `q` tokens in `w` seconds: never overstated, and at most 1% understated. Normally `q` is the
 * burst and `w` the time in which an empty bucket fills. Both must be integers, so a bucket that fills in a fraction of
 * a second gets a longer window, with all the tokens of that window. Without a rate, only the burst is stated.
 */
export function rateLimitPolicy(name: string, limit: number, tokensPerMs: number | null): string {
  if (!tokensPerMs) return `"${name}";q=${integer(limit)}`
  const perSecond = tokensPerMs * 1_000
  let [tokens, q, w] = [limit, 0, 0]
  // Terminates by 100 tokens, where rounding loses less than 1%.
  do {
    w = Math.max(1, Math.ceil((tokens / perSecond) * (1 - EPSILON)))
    q = Math.max(tokens++, Math.floor(w * perSecond * (1 + EPSILON)))
  } while (q < ACCURACY * w * perSecond)
  if (w > INTEGER_MAX) [q, w] = [Math.floor(INTEGER_MAX * perSecond), INTEGER_MAX]
  return `"${name}";q=${integer(q)};w=${w}`
}

/** The Retry-After header: seconds, rounded up, and at least 1. */
export function retryAfter(ms: number): string {
  return String(Math.max(1, wholeSeconds(ms)))
}

/** The largest integer in a structured field (RFC 9651). */
const INTEGER_MAX = 999_999_999_999_999

const integer = (value: number): number => Math.min(INTEGER_MAX, Math.max(0, Math.floor(value)))

const wholeSeconds = (ms: number): number => integer(Math.ceil(ms / 1_000))
