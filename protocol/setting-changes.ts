/** The differences between two specs of a quota, a pool or a schedule, as the history, the CLI and the console show them. */
import { POOL_DEFAULTS, type PoolSpec } from './pool/spec.js'
import { DEFAULT_TIME_ZONE } from './quota/allowance.js'
import type { Scalar } from './quota/settings.js'
import { allowanceText, rateText } from './quota/short-forms.js'
import { QUOTA_DEFAULTS, QUOTA_SETTING_NAMES, type QuotaPlan, type QuotaSpec, ratesOf } from './quota/spec.js'
import { SCHEDULE_DEFAULTS, SCHEDULE_SETTING_NAMES, type ScheduleSpec } from './schedule-spec.js'

/** The old and new value of one setting or limit. Null means that it had or has none. */
export interface SettingChange {
  /**
   * A field of the spec, such as `shadow`, or `rate`, `allowance`, `plans.PLAN.rate`, `plans.PLAN.allowance` or
   * `keys.KEY`. Limits are compared by period, so their names can occur more than once.
   */
  readonly setting: string
  /** The old value as text, or null if there was none. */
  readonly from: string | null
  /** The new value as text, or null if there is none. */
  readonly to: string | null
}

/**
 * Compares two checked specs. Omitted allowances count as none, as in a stored spec. For a new quota, `before` is null,
 * and the result has the settings that differ from their defaults.
 */
export function quotaSettingChanges(before: QuotaSpec | null, after: QuotaSpec): SettingChange[] {
  const parts = [limitValues, quotaValues, planValues, overrideValues]
  return parts.flatMap((valuesOf) => changesOf(valuesOf, before, after, { ...QUOTA_DEFAULTS, bandwidths: [] }))
}

/** Like `quotaSettingChanges`. */
export const poolSettingChanges = (before: PoolSpec | null, after: PoolSpec): SettingChange[] =>
  changesOf<PoolSpec>(poolValues, before, after, POOL_DEFAULTS)

/** Like `quotaSettingChanges`. */
export const scheduleSettingChanges = (before: ScheduleSpec | null, after: ScheduleSpec): SettingChange[] =>
  changesOf((spec) => SCHEDULE_SETTING_NAMES.map((name) => [name, spec[name]]), before, after, SCHEDULE_DEFAULTS)

/** Such as `plans.pro.rate: 600/m -> 900/m`. It can contain a key, so escape it for a terminal. */
export const settingChangeText = ({ setting, from, to }: SettingChange): string =>
  `${setting}: ${from ?? '(none)'} -> ${to ?? '(none)'}`

type Value = readonly [setting: string, value: Scalar | undefined, period?: string | number]

function limitValues(limit: QuotaPlan, prefix = ''): Value[] {
  return [
    ...ratesOf(limit).map((rate): Value => [`${prefix}rate`, rateText(rate), rate.perMs]),
    ...(limit.allowances ?? []).map((one): Value => [`${prefix}allowance`, allowanceText(one), one.per]),
  ]
}

const quotaValues = (spec: QuotaSpec): Value[] => [
  ['timeZone', spec.timeZone ?? DEFAULT_TIME_ZONE],
  ...QUOTA_SETTING_NAMES.map((name): Value => [name, spec[name]]),
]

const planValues = ({ plans }: QuotaSpec): Value[] =>
  Object.entries(plans).flatMap(([name, plan]) => limitValues(plan, `plans.${name}.`))

const overrideValues = ({ keys }: QuotaSpec): Value[] => keys.map(([key, quota]) => [`keys.${key}`, quota])

const poolValues = (spec: PoolSpec): Value[] =>
  (Object.keys(POOL_DEFAULTS) as (keyof PoolSpec)[]).map((name) => [name, spec[name]])

function changesOf<Spec>(
  valuesOf: (spec: Spec) => Value[],
  before: Spec | null,
  after: Spec,
  defaults: Spec,
): SettingChange[] {
  const byId = (spec: Spec) =>
    new Map(valuesOf(spec).map(([setting, value, period = '']) => [`${period} ${setting}`, { setting, value }]))
  const [old, current] = [byId(before ?? defaults), byId(after)]
  return [...new Map([...old, ...current])].flatMap(([id, { setting }]) => {
    const from = old.get(id)?.value?.toString() ?? null
    const to = current.get(id)?.value?.toString() ?? null
    return from === to ? [] : { setting, from: before === null ? null : from, to }
  })
}
