/**
 * Token bucket arithmetic. It uses only integers, so every engine, member and replay gets the same result. Fractions of
 * a micro-token are carried as a remainder instead of being rounded. It must never overflow, and never exceed the rate,
 * however an interval is split into refills.
 */
import type { Bandwidth } from './spec.js'

/** Micro-tokens in a token. */
export const MICRO = 1_000_000
/** The share of the configured rate at which buckets refill, in thousandths. */
export const SHARE = {
  /** Before format 3. The margin allowed for clocks, and thus cluster time, running up to 0.5% fast. */
  former: 995,
  whole: 1_000,
} as const

/** Micro-tokens per millisecond, as a reduced fraction. */
export interface Rate {
  readonly num: number
  readonly den: number
}

/** The contents of a bucket. Mutated in place. */
export interface Level {
  /** Whole micro-tokens. */
  micro: number
  /** A fraction of a micro-token, over the rate's denominator: 0 <= rest < den. */
  rest: number
}

/** The refill rate of a bandwidth, in cluster time. */
export function rateOf({ tokens, perMs }: Pick<Bandwidth, 'tokens' | 'perMs'>, share: number = SHARE.whole): Rate {
  const num = tokens * ((MICRO * share) / 1_000)
  const common = gcd(num, perMs)
  return { num: num / common, den: perMs / common }
}

/** Adds the tokens that accrue in `elapsedMs`, an integer, up to `capMicro`. */
export function refill(level: Level, { num, den }: Rate, elapsedMs: number, capMicro: number): void {
  const flow = num * elapsedMs + level.rest
  let micro: number
  if (flow <= Number.MAX_SAFE_INTEGER) {
    const whole = Math.floor(flow / den)
    micro = level.micro + whole
    level.rest = flow - whole * den
  } else {
    const exact = BigInt(num) * BigInt(elapsedMs) + BigInt(level.rest)
    const whole = exact / BigInt(den)
    // Clamp before converting, so that the result is exact.
    micro = level.micro + Number(whole < BigInt(capMicro) ? whole : BigInt(capMicro))
    level.rest = Number(exact % BigInt(den))
  }
  if (micro >= capMicro) {
    level.micro = capMicro
    level.rest = 0
  } else level.micro = micro
}

/** Milliseconds until the level reaches `wantMicro`, ignoring takes and the cap. Rounded up; at most 2^53 - 1. */
export function waitMs(level: Level, { num, den }: Rate, wantMicro: number): number {
  if (level.micro >= wantMicro) return 0
  const deficit = BigInt(wantMicro - level.micro) * BigInt(den) - BigInt(level.rest)
  const ms = (deficit + BigInt(num) - 1n) / BigInt(num)
  return Number(ms > BigInt(Number.MAX_SAFE_INTEGER) ? BigInt(Number.MAX_SAFE_INTEGER) : ms)
}

/** Converts micro-tokens to tokens, rounding down. */
export function tokensIn(micro: number): number {
  return Math.floor(micro / MICRO)
}

/** Greatest common divisor of two positive integers. */
function gcd(a: number, b: number): number {
  return b === 0 ? a : gcd(b, a % b)
}
