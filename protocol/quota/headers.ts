/**
 * What a quota says in the headers RateLimit and RateLimit-Policy (the IETF's draft, structured fields). Pure. Names of
 * quotas have no character that a quoted string would have to escape.
 */

export interface RateLimitState {
  /** Tokens that are left. */
  readonly remaining: number
  /** Of a full bucket. */
  readonly limit: number
  /** Until it is full again. */
  readonly resetMs: number
  /** Until there are more: after a denial, enough for whoever was denied. */
  readonly nextMs?: number | undefined
}

/** `r`: whole tokens that are left. `t`: seconds until there are more; until all are there again where no more is known. */
export function rateLimit(
  name: string,
  { remaining, resetMs, nextMs = resetMs }: Pick<RateLimitState, 'remaining' | 'resetMs' | 'nextMs'>,
): string {
  return `"${name}";r=${Math.max(0, Math.floor(remaining))};t=${wholeSeconds(nextMs)}`
}

/** Floating-point error in a rate must not change a whole number. */
const EPSILON = 1e-9
/** The policy states at least this share of the real rate. */
const ACCURACY = 0.99

/**
 * The sustained rate, as `q` tokens in `w` seconds: never overstated, and understated by 1% at most. Normally `q` is the
 * burst and `w` the time in which an empty bucket fills. Both must be integers, so a bucket that fills in a fraction of
 * a second gets a longer window, with all the tokens of that window. Without a rate, only the burst is stated.
 */
export function rateLimitPolicy(name: string, limit: number, tokensPerMs: number | null): string {
  if (tokensPerMs === null) return `"${name}";q=${limit}`
  const perSecond = tokensPerMs * 1_000
  let [tokens, q, w] = [limit, 0, 0]
  // Ends by 100 tokens, when a lost fraction is less than 1%.
  do {
    w = Math.max(1, Math.ceil((tokens / perSecond) * (1 - EPSILON)))
    q = Math.max(tokens++, Math.floor(w * perSecond * (1 + EPSILON)))
  } while (q < ACCURACY * w * perSecond)
  return `"${name}";q=${q};w=${w}`
}

/** Retry-After: whole seconds, one at least. */
export function retryAfter(ms: number): string {
  return String(Math.max(1, wholeSeconds(ms)))
}

const wholeSeconds = (ms: number): number => Math.ceil(ms / 1_000)
