/** The state of one rate or allowance, as replies report it for a key that has several limits. */
import { optional, reply, value } from '../codec/reply.js'

/** One of a key's rates or allowances, or the quota's total, which is listed only if it has denied the take. */
export interface LimitState {
  /** An allowance's period, such as `month`, a rate's, such as `1m` or `30d`, or `total`. Unique among a key's limits. */
  readonly name: string
  /** Whether it is a rate or an allowance. */
  readonly kind: 'rate' | 'allowance'
  /** A rate's burst, or an allowance's tokens plus those granted for this window. */
  readonly limit: number
  /** The time that a rate's empty bucket takes to fill, or the length of an allowance's current window. */
  readonly windowMs: number
  /** The tokens left. */
  readonly remaining: number
  /** Time until a rate's bucket is full again, or until an allowance's window ends. */
  readonly resetMs: number
  /** True if this limit has too few tokens for the request that was denied. For a read, if it has none. */
  readonly exhausted: boolean
  /** Allowances only: the tokens used in this window. A settle or a change of plan can put it above `limit`. */
  readonly used?: number | undefined
  /** Allowances only: the Unix time in milliseconds at which the window ends. */
  readonly resetAtMs?: number | undefined
}

// Marked as pure, so that the console's bundle can have this file's names without every reply's codec.
const FIELDS = /* @__PURE__ */ (() =>
  reply({
    name: value<string>(),
    kind: value<LimitState['kind']>(),
    limit: value<number>(),
    windowMs: value<number>(),
    remaining: value<number>(),
    resetMs: value<number>(),
    exhausted: value<boolean>(),
    used: optional(value<number>()),
    resetAtMs: optional(value<number>()),
  }))()

export const LIMIT_STATE = {
  encode: (state: LimitState): readonly unknown[] => FIELDS.encode(state),
  decode(encoded: readonly unknown[]): LimitState {
    const state = FIELDS.decode(encoded)
    if (state.used !== undefined) return state
    const { name, kind, limit, windowMs, remaining, resetMs, exhausted } = state
    return { name, kind, limit, windowMs, remaining, resetMs, exhausted }
  },
}

const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
  ['ms', 1],
] as const

/** The `name` of the rate that has this period. */
export function rateName(perMs: number): string {
  const [unit, unitMs] = UNITS.find(([, ms]) => perMs % ms === 0)!
  return `${perMs / unitMs}${unit}`
}

/** The `name` of a quota's total. Its `remaining` is always 0, and its `resetMs` is the key's retry time. */
export const TOTAL_LIMIT = 'total'

export const isTotal = ({ name }: LimitState): boolean => name === TOTAL_LIMIT

/** Describes the longest allowance that denied a take, or else the total. Returns null if neither did. */
export function describeShortage(quota: string, limits: readonly LimitState[]): string | null {
  const allowance = limits.findLast(({ kind, exhausted }) => exhausted && kind === 'allowance')
  if (allowance === undefined)
    return limits.some(isTotal) ? `this key has used its share of the total of ${quota}` : null
  const { name, limit, remaining } = allowance
  const state = remaining === 0 ? 'is used up' : `has ${remaining} of ${limit} tokens left, too few for this request`
  return `the allowance of ${quota} for this ${name} ${state}`
}
