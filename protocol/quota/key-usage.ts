/** A row of the usage report. */
import { omittedIf, optional, reply, value } from '../codec/reply.js'
import type { Period } from './allowance.js'

/** Tokens that a key has taken in a window. `used - reserved + cleared - clearedReserved` of them are final. */
export interface UsageAmounts {
  /** Tokens that count toward the allowance. */
  readonly used: number
  /** The part of `used` that was reserved as an estimate, and has not been settled. */
  readonly reserved: number
  /** Tokens that resets have moved out of `used`. */
  readonly cleared: number
  /** The part of `cleared` that was reserved as an estimate, and has not been settled. */
  readonly clearedReserved: number
}

/** The tokens that a key has taken under one plan. */
export interface PlanUsage extends UsageAmounts {
  /** Null for the quota's own limits. */
  readonly plan: string | null
}

/** One key's usage in one window. */
export interface KeyUsage extends UsageAmounts {
  /** The rate-limit key. */
  readonly key: string
  /** The length of the window. */
  readonly per: Period
  /** The Unix time in milliseconds at which the window starts. */
  readonly startMs: number
  /** The Unix time in milliseconds at which the next window starts. */
  readonly endMs: number
  /** Extra tokens that were granted for the window. */
  readonly granted: number
  /** For an ended window, the plan of its last take. For a current one, the plan that is assigned to the key. */
  readonly plan: string | null
  /** The amounts for each plan that takes were made under, most recent last. They add up to those of the window. */
  readonly plans: readonly PlanUsage[]
}

const PLAN_USAGE = reply({
  plan: value<string | null>(),
  used: value<number>(),
  reserved: value<number>(),
  cleared: value<number>(),
  clearedReserved: value<number>(),
})

const FIELDS = reply({
  key: value<string>(),
  per: value<Period>(),
  startMs: value<number>(),
  endMs: value<number>(),
  used: value<number>(),
  granted: value<number>(),
  plan: value<string | null>(),
  reserved: omittedIf(value<number>(), 0),
  cleared: omittedIf(value<number>(), 0),
  clearedReserved: omittedIf(value<number>(), 0),
  /** The number of plans, whose fields follow. */
  planCount: optional(value<number>()),
})

const FIELD_COUNT = Object.keys(FIELDS.fields).length
const PLAN_FIELD_COUNT = Object.keys(PLAN_USAGE.fields).length

/** The plans of a row that lists none, because all of its usage is under its own plan. */
const impliedPlans = ({ plan, used }: Pick<KeyUsage, 'plan' | 'used'>): PlanUsage[] =>
  used > 0 ? [{ plan, used, reserved: 0, cleared: 0, clearedReserved: 0 }] : []

/** A row is one flat array, because clients reject a frame that is nested any deeper. */
export const KEY_USAGE = {
  encode(usage: KeyUsage): readonly unknown[] {
    const { plan, reserved, cleared, plans } = usage
    if (reserved + cleared === 0 && plans.every((one) => one.plan === plan)) return FIELDS.encode(usage)
    return [...FIELDS.encode({ ...usage, planCount: plans.length }), ...plans.flatMap(PLAN_USAGE.encode)]
  },
  decode(encoded: readonly unknown[]): KeyUsage {
    const { planCount, ...usage } = FIELDS.decode(encoded)
    const planAt = (_: unknown, index: number): PlanUsage =>
      PLAN_USAGE.decode(encoded.slice(FIELD_COUNT + index * PLAN_FIELD_COUNT))
    return {
      ...usage,
      plans: planCount === undefined ? impliedPlans(usage) : Array.from({ length: planCount }, planAt),
    }
  },
}
