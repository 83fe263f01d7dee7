/** The omissions that `quota set` and `apply` both refuse because they would stop billing, and their explicit forms. */
import {
  billingRisks,
  droppedPerKeyConflict,
  limitsOf,
  type Period,
  periodsOf,
  planOf,
  type QuotaPlan,
  type QuotaSpec,
} from '@leasehold/protocol'
import type { BillingWarning } from './billing.js'
import type { StatedQuota } from './spec.js'

export const omitsPlans = ({ spec, removesPlans }: StatedQuota): boolean => !removesPlans && limitsOf(spec).length === 1

/** The refusal of an omitted per-key, as the API words it, or null. */
export const omittedPerKey = (name: string, before: QuotaSpec, { spec, omitsPerKey }: StatedQuota): string | null =>
  droppedPerKeyConflict({ name, spec, perKeyOmitted: omitsPerKey }, before)

interface PairedLimits {
  /** Null for the quota's own limits. */
  readonly plan: string | null
  readonly from: QuotaPlan
  readonly to: QuotaPlan
}

/** The quota's own limits, and those of each plan that both specs have. */
export function pairLimits(before: QuotaSpec, after: QuotaSpec): PairedLimits[] {
  const plans = Object.entries(after.plans).flatMap(([plan, to]) => {
    const from = planOf(before, plan)
    return from === undefined ? [] : [{ plan, from, to }]
  })
  return [{ plan: null, from: before, to: after }, ...plans]
}

/**
 * The plans that go without being named, although someone may pay for them: keys are assigned to them, or the quota
 * counts usage, which takes can bill under a plan that they name.
 */
export function omittedPlans(
  before: QuotaSpec,
  after: QuotaSpec,
  { removesPlans, removedPlans }: StatedQuota,
  warnings: readonly BillingWarning[],
): string[] {
  const risks = periodsOf(before).length > 0 ? billingRisks(before, after) : warnings.map(({ risk }) => risk)
  const plans = risks.flatMap((risk) => (risk.cause === 'planRemoved' ? risk.plan : []))
  return removesPlans ? [] : plans.filter((plan) => !removedPlans.includes(plan))
}

/** The periods that are no longer counted because a list of allowances names only others, and the limit with that list. */
export function omittedPeriods(
  before: QuotaSpec,
  after: QuotaSpec,
  { spec, removedPeriods }: StatedQuota,
): { readonly plan: string | null; readonly per: Period }[] {
  const stays = [...periodsOf(after), ...removedPeriods]
  return pairLimits(before, spec).flatMap(({ plan, from, to }) => {
    const lost = to.allowances?.length ? (from.allowances ?? []).filter(({ per }) => !stays.includes(per)) : []
    return lost.map(({ per }) => ({ plan, per }))
  })
}

/** The phrases with which `checkSet` and `updateQuotaSpec` name API fields, as flags and as fields of a file. */
const FORMS: readonly (readonly [api: RegExp, flags: string, file: string])[] = [
  [/set (plans\.\S+\.allowances|allowances|plans) to/g, 'pass $1 to', 'write $1 to'],
  [/plans\.(\S+)\.allowances to \[\]/g, '--plan-allowance $1=none', '"allowance: none" in plans.$1'],
  [/allowances to \[\]/g, '--allowance none', '"allowance: none"'],
  [/plans to \{\}/g, '--plan none', '"plans: {}"'],
  [
    /without perKey (.*): set perKey to true, (.*), set it to false/,
    'without --per-key $1: add it, $2, use "quota update" with --no-per-key',
    'without per-key $1: add "per-key: true", $2, write "per-key: false"',
  ],
  [/^(plans|allowances) omits(.*) an update/g, 'the flags omit$2 "quota update"', '$&'],
  [/the set omits/, 'the command omits', 'the file omits'],
  [
    /^(\S+)(.*)a delete with keepUsage set to false/,
    '$1$2running "quota delete $1 --erase-usage"',
    '$1$2running "quota delete $1 --erase-usage"',
  ],
]

export const withExplicitForms = (message: string, of: 'flags' | 'file'): string =>
  FORMS.reduce((text, [api, flags, file]) => text.replace(api, of === 'flags' ? flags : file), message)
