/** Updates of a quota. An update changes only what it names, whereas a set resets most of what it omits. */
import { invalidArgument, invalidField, invalidValue } from '../protocol-error.js'
import { checkArray, checkText } from '../validate/checks.js'
import { type FieldName, pathOf, subfield } from '../validate/field-name.js'
import { checkName } from '../validate/names.js'
import { type Allowance, checkAllowances, checkPeriod, type Period } from './allowance.js'
import { uncappedPlanError, unlimitedPlanError } from './set.js'
import { parseRateForm, parseRateTime } from './short-forms.js'
import {
  type Bandwidth,
  checkBandwidth,
  checkQuotaKey,
  checkQuotaSpec,
  hasAllowanceFields,
  noLimitFacts,
  parseRateField,
  QUOTA_FIELD_NAMES,
  type QuotaPlan,
  type QuotaSettings,
  type QuotaSpec,
  ratesOf,
  shownSpec,
  withAllowanceDefaults,
} from './spec.js'
import { totalOf } from './total.js'

type Optional<T> = { readonly [Key in keyof T]?: T[Key] | undefined }
type RateInput = (Optional<Bandwidth> & Pick<Bandwidth, 'perMs'>) | `${number}/${string}`

/** Changes to the limits of a quota or a plan. Limits with other periods are kept. */
export interface PlanUpdate {
  /** Each replaces the rate with the same period, or is added. Omitted tokens are kept, and so is a custom burst. `[]` states that a new plan has none. */
  readonly bandwidths?: readonly RateInput[] | undefined
  /** Each replaces the allowance with the same period, or is added. `[]` states that a new plan has none. */
  readonly allowances?: readonly (Allowance | `${number}/${Period}`)[] | undefined
  /** The periods of the rates to remove, such as `'m'` or `'10s'`. */
  readonly removeBandwidths?: readonly string[] | undefined
  /** The periods of the allowances to remove. */
  readonly removeAllowances?: readonly Period[] | undefined
}

/** Changes to a quota. Whatever is omitted or undefined keeps its value. */
export interface QuotaUpdate extends PlanUpdate, Optional<QuotaSettings> {
  /** The IANA time zone in which the windows of `allowances` start. */
  readonly timeZone?: string | undefined
  /** Changes or adds these plans. Null removes one. */
  readonly plans?: Readonly<Record<string, PlanUpdate | null | undefined>> | undefined
  /** Changes or adds the overrides of these keys. Null removes one. */
  readonly keys?: readonly (readonly [key: string, quota: string | null])[] | undefined
}

/**
 * Returns the spec to set in place of `stored`, which must be a checked spec. Applying an update twice has the effect of
 * applying it once. Throws ProtocolError INVALID_ARGUMENT if the update or the result is invalid.
 * Unless it is `strict`, a new plan may omit its rates.
 */
export function updateQuotaSpec(stored: QuotaSpec, update: QuotaUpdate, { strict = true } = {}): QuotaSpec {
  const { bandwidths, allowances = [], total: _, ...before } = shownSpec(stored)
  const { plans: planUpdates = {}, keys: keyUpdates = [], total, ...own } = definedFields(update, 'the update')
  const totalAfter = updateTotal(totalOf(stored), total)
  const plans = new Map<string, QuotaPlan>(Object.entries(before.plans))
  let uncapped: string | undefined
  let unlimited: string | undefined
  for (const [name, plan] of Object.entries(definedFields(planUpdates, 'plans'))) {
    if (plan === null) {
      plans.delete(name)
      continue
    }
    const field = subfield('plans', name)
    const fields = definedFields(plan, field)
    const old = plans.get(name)
    if (old === undefined && fields.allowances === undefined) uncapped ??= name
    if (old === undefined && fields.bandwidths === undefined) unlimited ??= name
    // An empty list is also accepted for a stored plan that has none, so that the update can be repeated.
    for (const kind of ['bandwidths', 'allowances'] as const) {
      const given = fields[kind]
      if (Array.isArray(given) && given.length === 0 && !old?.[kind]?.length) delete fields[kind]
    }
    plans.set(name, updateLimits(old ?? { bandwidths: [] }, fields, field))
  }
  const after = checkQuotaSpec({
    ...before,
    // The cluster keeps a total that a spec omits, so a removal must be explicit.
    ...(stored.total && { total: null }),
    ...updateLimits({ bandwidths, allowances }, totalAfter === null ? own : { ...own, total: totalAfter }, null),
    plans: Object.fromEntries(plans),
    keys: updateOverrides(before.keys, keyUpdates),
  })
  if (uncapped !== undefined && after.allowances !== undefined) throw uncappedPlanError(uncapped)
  if (strict && unlimited !== undefined && ratesOf(after).length > 0) throw unlimitedPlanError(unlimited)
  // The cluster keeps the allowances that a spec omits, so a removal must be explicit.
  return hasAllowanceFields(stored) ? withAllowanceDefaults(after) : after
}

/** A custom burst is kept, as for a rate. */
function updateTotal(before: Bandwidth | null, given: unknown): Bandwidth | null {
  if (given === undefined) return before
  return given === null ? null : withCustomBurst(given, 'total', before === null ? [] : [before])
}

function updateOverrides(before: QuotaSpec['keys'], updates: unknown): unknown[] {
  const changed = checkArray(updates, 'keys').map((given, at) => {
    const field = subfield('keys', at)
    const pair = checkArray(given, field)
    if (pair.length !== 2) throw invalidValue(field, 'a [key, quota name or null] pair', given)
    const key = checkQuotaKey(pair[0], subfield(field, 0))
    return [key, pair[1] === null ? null : checkName(pair[1], subfield(field, 1))] as const
  })
  if (new Map(changed).size < changed.length) throw invalidField('keys', 'must not name a key twice')
  return [...new Map([...before, ...changed])].filter(([, quota]) => quota !== null)
}

/** The fields of an update that are not undefined. An array or a Map is rejected, because its entries are no fields. */
export function definedFields(value: unknown, field: FieldName): Record<string, unknown> {
  if (typeof value !== 'object' || value === null || Symbol.iterator in value)
    throw invalidValue(field, 'a plain object', value)
  return Object.fromEntries(Object.entries(value).filter(([, one]) => one !== undefined))
}

/** The update's other fields pass through, to be checked with the whole spec. `plan` is null for the quota's own. */
function updateLimits(before: QuotaPlan, update: Record<string, unknown>, plan: FieldName | null): QuotaPlan {
  const { bandwidths, allowances, removeBandwidths = [], removeAllowances = [], ...others } = update
  const each = <T>(list: unknown, name: string, check: (value: unknown, field: FieldName) => T) => {
    const field = subfield(plan, name)
    return checkArray(list, field).map((value, at) => check(value, subfield(field, at)))
  }
  // An empty list is probably meant to remove every limit.
  const given = (list: unknown, name: string, remover: string) => {
    if (list === undefined) return []
    const field = subfield(plan, name)
    if (checkArray(list, field).length > 0) return list
    const facts = { reason: 'emptyList', values: { remover }, field: pathOf(field)! } as const
    throw invalidArgument(`${field} is empty, which changes nothing; to remove limits, use ${remover}`, facts)
  }
  const rates = mergeByPeriod(
    before.bandwidths,
    each(given(bandwidths, 'bandwidths', 'removeBandwidths'), 'bandwidths', (rate, field) =>
      withCustomBurst(withStoredTokens(rate, before.bandwidths), field, before.bandwidths),
    ),
    each(removeBandwidths, 'removeBandwidths', (time, field) =>
      parseRateField(checkText(time, field), field, parseRateTime),
    ),
    ({ perMs }) => perMs,
    subfield(plan, 'bandwidths'),
  )
  const counted = mergeByPeriod(
    before.allowances ?? [],
    checkAllowances(given(allowances, 'allowances', 'removeAllowances'), subfield(plan, 'allowances')),
    each(removeAllowances, 'removeAllowances', checkPeriod),
    ({ per }) => per,
    subfield(plan, 'allowances'),
  )
  // An unknown field may be a misspelled limit, which has a better error.
  const mayLimit = (field: string) => plan !== null || field === 'total' || !QUOTA_FIELD_NAMES.includes(field)
  if (rates.length + counted.length === 0 && !Object.keys(others).some(mayLimit))
    throw invalidArgument(
      `the update leaves ${subfield(plan, 'bandwidths')} and ${subfield(plan, 'allowances')} empty; one limit is required`,
      noLimitFacts(plan),
    )
  return { ...others, bandwidths: rates, ...(counted.length > 0 && { allowances: counted }) }
}

/** Lets an update change only a burst, without undoing a concurrent change of the rate. */
function withStoredTokens(given: unknown, before: readonly Bandwidth[]): unknown {
  const rate: Partial<Bandwidth> = Object(given)
  const old = before.find(({ perMs }) => perMs === rate.perMs)
  return old === undefined || rate.tokens !== undefined ? given : { ...rate, tokens: old.tokens }
}

/** A burst is custom if it differs from its default, the rate's tokens. */
function withCustomBurst(given: unknown, field: FieldName, before: readonly Bandwidth[]): Bandwidth {
  const rate = checkBandwidth(given, field)
  const { burst } = typeof given === 'string' ? parseRateForm(given)! : (given as Partial<Bandwidth>)
  const custom = before.find((old) => old.perMs === rate.perMs && old.burst !== old.tokens)
  return burst || custom === undefined ? rate : { ...rate, burst: custom.burst }
}

function mergeByPeriod<Limit, Per>(
  before: readonly Limit[],
  changed: readonly Limit[],
  removed: readonly Per[],
  periodOf: (limit: Limit) => Per,
  field: FieldName,
): Limit[] {
  const named = [...changed.map(periodOf), ...removed]
  if (new Set(named).size < named.length)
    throw invalidField(field, 'must not name a period twice, to set or to remove it')
  const limits = new Map([...before, ...changed].map((limit) => [periodOf(limit), limit]))
  for (const period of removed) limits.delete(period)
  return [...limits.values()]
}
