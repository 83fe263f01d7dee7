/**
 * What one key has used in one window, and how takes, settles and resets change that. Tallies are immutable.
 *
 * A settle names its take only by a date. Every take up to a reset or a change of plan is dated at or before a
 * boundary that the tally keeps, and every later one after it (see `Usage.dateTake`).
 *
 * Invariants: no amount is negative, `reserved` is at most `used`, and `clearedReserved` is at most `cleared`.
 */
import type { PlanUsage, UsageAmounts } from '@leasehold/protocol'
import type { MachineLimits } from '../limits.js'

export interface Tally {
  /** That of the last of `plans`. If there is none, that of the take or grant that came last. */
  readonly plan: string | null
  readonly granted: number
  /** Those that have any tokens, in the order of their latest takes. */
  readonly plans: readonly PlanUsage[]
  /** The takes up to this date are in `cleared`. */
  readonly clearedUntilMs: number
  /** Oldest first. Empty unless there are several plans. */
  readonly changes: readonly PlanChange[]
}

/** The takes after this date, and up to the next change, were counted under `plan`. */
export interface PlanChange {
  readonly afterMs: number
  readonly plan: string | null
}

/** In place of a plan: each take was counted under the one that it named. No plan has this name. */
const AS_NAMED = ''

export interface Charge {
  /** The plan whose limits applied, and the one that the take named. */
  readonly plan: string | null
  readonly named: string | null
  readonly tokens: number
  readonly isEstimate: boolean
}

export interface Settlement {
  /** The take's date, or Infinity if that is unknown. */
  readonly takenAtMs: number
  /** The plan that the take named. */
  readonly named: string | null
  /** Tokens to charge, or if negative to refund. */
  readonly tokens: number
  /** The tokens that the take reserved. */
  readonly estimate: number
  /** The plan under which it was counted, if that is known. The plan gets its entry back if it has lost it. */
  readonly counted?: { readonly plan: string | null; readonly plansMax: number }
  /**
   * Whether it goes to a plan that has reserved `estimate`, if its date leads to one that has not. Takes on both sides of
   * a change of plan can share the last date of a window.
   */
  readonly findsEstimate?: boolean
}

type Limits = Pick<MachineLimits, 'usagePlansMax' | 'usagePlanChangesMax'>

const NONE: readonly never[] = []

const usageUnder = (plan: string | null, used: number): PlanUsage => ({
  plan,
  used,
  reserved: 0,
  cleared: 0,
  clearedReserved: 0,
})

export function plainTally(plan: string | null, used: number): Tally {
  return { plan, granted: 0, plans: used > 0 ? [usageUnder(plan, used)] : NONE, clearedUntilMs: 0, changes: NONE }
}

/** Whether its plan, its total and its granted tokens say everything about it. */
export const isSimple = ({ plans, clearedUntilMs }: Tally): boolean =>
  clearedUntilMs === 0 && plans.length <= 1 && !plans[0]?.reserved

export function totalOf({ plans }: Tally, amount: keyof UsageAmounts): number {
  let total = 0
  for (const one of plans) total += one[amount]
  return total
}

export function isConsistent({ plans }: Tally): boolean {
  return plans.every(
    ({ used, reserved, cleared, clearedReserved }) =>
      reserved >= 0 && reserved <= used && clearedReserved >= 0 && clearedReserved <= cleared,
  )
}

/** The date up to which takes belong before a reset or a change of plan. */
export const lastChangeMs = ({ clearedUntilMs, changes }: Tally): number =>
  Math.max(clearedUntilMs, changes.at(-1)?.afterMs ?? 0)

/** The tokens that can be added before the total leaves the safe integers. */
const roomIn = (tally: Tally, amount: 'used' | 'cleared'): number => Number.MAX_SAFE_INTEGER - totalOf(tally, amount)

function withPlans(tally: Tally, all: readonly PlanUsage[]): Tally {
  const plans = all.filter(({ used, cleared }) => used + cleared > 0)
  const { plan } = plans.at(-1) ?? tally
  return { ...tally, plan, plans, changes: plans.length > 1 ? tally.changes : NONE }
}

/** The plan under which a take with this date was counted. */
function planAt({ plan, changes }: Tally, takenAtMs: number, named: string | null): string | null {
  if (changes.length === 0) return plan
  const change = changes.findLast(({ afterMs }) => afterMs < takenAtMs)
  return change === undefined || change.plan === AS_NAMED ? named : change.plan
}

/** Whether the settle of such a take would go to another plan, unless a change is recorded. */
export const changesPlan = (tally: Tally, { plan, named }: Pick<Charge, 'plan' | 'named'>): boolean =>
  tally.plans.length > 0 && planAt(tally, Number.POSITIVE_INFINITY, named) !== plan

/** `latestMs` is at least the date of every earlier take. */
export function charged(tally: Tally, charge: Charge, latestMs: number, limits: Limits): Tally {
  const { plans } = tally
  const own = plans.find(({ plan }) => plan === charge.plan)
  const before = own ?? (plans.length < limits.usagePlansMax ? usageUnder(charge.plan, 0) : plans.at(-1)!)
  const tokens = Math.min(charge.tokens, roomIn(tally, 'used'))
  const after = { ...before, used: before.used + tokens, reserved: before.reserved + (charge.isEstimate ? tokens : 0) }
  const { plan } = before
  let { changes } = tally
  if (changesPlan(tally, { plan, named: charge.named })) {
    // Takes that alternate between named plans would otherwise need a change each.
    const change = { afterMs: latestMs, plan: own !== undefined && plan === charge.named ? AS_NAMED : plan }
    const earlier = changes.length > 0 ? changes : [{ afterMs: 0, plan: tally.plan }]
    changes = earlier.slice(-limits.usagePlanChangesMax).concat(change)
  }
  return withPlans({ ...tally, changes }, [...plans.filter((one) => one !== before), after])
}

export function settled(tally: Tally, settlement: Settlement): Tally {
  const { takenAtMs, named, tokens, estimate, counted, findsEstimate } = settlement
  const name = counted === undefined ? planAt(tally, takenAtMs, named) : counted.plan
  const plans = tally.plans.slice()
  const hasRoom = plans.length < (counted?.plansMax ?? 1)
  // First, because the last entry is that of the latest take.
  if (hasRoom && !plans.some(({ plan }) => plan === name)) plans.unshift(usageUnder(name, 0))
  const dated = plans.find(({ plan }) => plan === name) ?? plans.at(-1)!
  const isCleared = takenAtMs <= tally.clearedUntilMs
  const [total, open] = isCleared ? (['cleared', 'clearedReserved'] as const) : (['used', 'reserved'] as const)
  const isElsewhere = findsEstimate && dated[open] < estimate
  const candidates = isElsewhere ? [...plans.filter(({ plan }) => plan === named), ...plans] : []
  const own = candidates.find((one) => one[open] >= estimate) ?? dated
  let rest = Math.min(tokens, roomIn(tally, total))
  // A refund beyond the tokens of its own plan lowers those of the others.
  for (const one of [own, ...plans.filter((other) => other !== own)]) {
    const amount = Math.max(0, one[total] + rest)
    const reserved = Math.max(0, one[open] - (one === own ? estimate : 0))
    rest -= amount - one[total]
    plans[plans.indexOf(one)] = { ...one, [total]: amount, [open]: Math.min(amount, reserved) }
  }
  return withPlans(tally, plans)
}

/** A take, as its settle describes it. */
export interface SettledTake extends Pick<Settlement, 'takenAtMs' | 'named'> {
  readonly reserved: number
  readonly isEstimate: boolean
}

/** A field that the settle must have omitted: no take fits its description, but one with that field would. */
export function missingField(tally: Tally, take: SettledTake): 'estimate' | 'plan' | null {
  const { takenAtMs, named, reserved, isEstimate } = take
  const isCleared = takenAtMs <= tally.clearedUntilMs
  const [total, open] = isCleared ? (['cleared', 'clearedReserved'] as const) : (['used', 'reserved'] as const)
  const fits = (one: PlanUsage): boolean => (isEstimate ? one[open] : one[total] - one[open]) >= reserved
  const estimated = totalOf(tally, open)
  if (!isEstimate && totalOf(tally, total) - estimated < reserved && estimated >= reserved) return 'estimate'
  const isAsNamed = tally.changes.findLast(({ afterMs }) => afterMs < takenAtMs)?.plan === AS_NAMED
  const candidates = tally.plans.filter(fits)
  return named === null && isAsNamed && candidates.length > 0 && candidates.every(({ plan }) => plan !== null)
    ? 'plan'
    : null
}

/** `latestMs` is at least the date of every earlier take. */
export function afterReset(tally: Tally, latestMs: number): Tally {
  let room = roomIn(tally, 'cleared')
  const plans = tally.plans.map(({ plan, used, reserved, cleared, clearedReserved }) => {
    const moved = Math.min(used, room)
    room -= moved
    const open = clearedReserved + Math.min(reserved, moved)
    return { plan, used: 0, reserved: 0, cleared: cleared + moved, clearedReserved: open }
  })
  return withPlans({ ...tally, clearedUntilMs: Math.max(tally.clearedUntilMs, latestMs) }, plans)
}
