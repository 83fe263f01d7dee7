/**
 * Quota specs: their types, defaults and validation. A spec is an object in the HTTP API and the client library, and a
 * flat array on the wire, in the log and in stored rows. Below, `n × (...)` is a count followed by that many groups.
 *
 *   [...the untagged QUOTA_SETTINGS, n × (tokens, perMs, burst), n × (key, quota)]
 *
 * From format 3, if there are plans, this is followed by [true, n × (name, n × (tokens, perMs, burst))].
 *
 * From format 5, if `allowances` or `timeZone` is given, [false, timeZone, complete, n × (limit, n × (tokens, per))]
 * follows. Limit 0 is the quota's own, and its plans count from 1. A limit that is not listed has `allowances: []` if
 * `complete` is true, and otherwise omits them.
 *
 * Last comes [null, tag, value] for each tagged setting that is present.
 */

import { ArrayReader } from '../codec/array-reader.js'
import { oneOf } from '../codec/reply.js'
import { ALLOWANCE_FORMAT, KEY_FORMAT, QUOTA_FORMAT, TOTAL_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { flag, integer, nullable, scalar, tagged, text } from '../operations/fields.js'
import {
  conflictingFields,
  invalidArgument,
  invalidField,
  invalidValue,
  invalidValueFacts,
  type ProblemFacts,
  type ProtocolError,
  unknownField,
} from '../protocol-error.js'
import { checkArray, checkBoolean, checkInteger, checkNatural, checkString, checkText } from '../validate/checks.js'
import { type FieldName, pathOf, subfield } from '../validate/field-name.js'
import { checkName } from '../validate/names.js'
import { describe } from '../validate/text.js'
import { type Allowance, checkAllowances, checkTimeZone, DEFAULT_TIME_ZONE, PERIODS, type Period } from './allowance.js'
import { type Scalar, type SettingsOf, settingsCodec } from './settings.js'
import { missingRateUnit, parseRateForm } from './short-forms.js'
import { totalText } from './total.js'

/**
 * One rate limit, enforced as a token bucket that refills continuously at `tokens` per `perMs` and holds up to `burst`.
 *
 * @example
 * ```ts
 * // 100 per second, with bursts of up to 200
 * const bandwidth: Bandwidth = { tokens: 100, perMs: 1_000, burst: 200 }
 * ```
 */
export interface Bandwidth {
  /** Tokens added per period, from 1 to 1,000,000,000. */
  readonly tokens: number
  /** Length of the period in milliseconds, from 1 ms to 31 days. */
  readonly perMs: number
  /**
   * Capacity of the bucket, from 1 to 1,000,000,000. No single take can cost more.
   * @defaultValue the value of `tokens`
   */
  readonly burst: number
}

/**
 * What a take does if the cluster cannot decide, for example without a leader: `deny` fails closed and `allow` fails
 * open. In both cases the result shows that the quota was unavailable.
 */
export type WhenUnavailable = 'deny' | 'allow'

/** The settings of a quota: its rate limits, and how it shares a parent quota with its siblings. */
export interface QuotaSpec {
  /** Up to four rate limits, each with a different `perMs`. A take must fit all of them. Required without `allowances` or `total`. */
  readonly bandwidths: readonly Bandwidth[]
  /**
   * Per-key quotas only: limits on each key's usage in calendar windows, each with a different `per`.
   * @defaultValue none
   */
  readonly allowances?: readonly Allowance[]
  /**
   * The IANA time zone in which the windows of `allowances` start.
   * @defaultValue `'UTC'`
   */
  readonly timeZone?: string
  /**
   * The parent quota. A take is charged atomically to this quota and to all of its ancestors.
   * @defaultValue `null`
   */
  readonly parent: string | null
  /**
   * This quota's share relative to its siblings when the parent's tokens are scarce, from 1 to 1,000.
   * @defaultValue 1
   */
  readonly weight: number
  /**
   * The percentage of the parent's tokens on which this quota has priority. Siblings may total at most 100.
   * @defaultValue 0
   */
  readonly guaranteedPercent: number
  /**
   * Whether this quota may use more of the parent than `guaranteedPercent`. Must be true if that is 0.
   * @defaultValue `true`
   */
  readonly borrow: boolean
  /**
   * Tokens that a new bucket starts with, at most the smallest burst. Null starts full, as per-key buckets always do.
   * @defaultValue `null`
   */
  readonly initial: number | null
  /**
   * Gives each key, such as a user or an IP address, its own bucket. These buckets are kept in memory instead of in the
   * replicated log, and have their own accuracy bound. A per-key quota cannot have a parent.
   * @defaultValue `false`
   */
  readonly perKey: boolean
  /**
   * Dry-run mode: takes are counted but never denied.
   * @defaultValue `false`
   */
  readonly shadow: boolean
  /**
   * Whether takes are denied or allowed while the cluster cannot decide.
   * @defaultValue `'deny'`
   */
  readonly whenUnavailable: WhenUnavailable
  /**
   * Per-key quotas only: one rate for all keys together, such as `'1000/s'`, or `'1000/s:500'` with a burst of 500. Light
   * keys get all that they ask for, and heavy ones share the rest equally. The burst must be at least 10, and a take may
   * cost at most a third of it. A change that omits the total keeps it, and null removes it.
   * @defaultValue none
   */
  readonly total?: string | null
  /**
   * Per-key quotas only: up to 256 overrides, each of which charges one key to an ordinary quota instead.
   * @defaultValue `[]`
   */
  readonly keys: readonly (readonly [key: string, quota: string])[]
  /**
   * Per-key quotas only: up to 100 named sets of limits, such as pricing tiers. Keys without a plan use `bandwidths`.
   * @defaultValue `{}`
   */
  readonly plans: Readonly<Record<string, QuotaPlan>>
}

/** A named set of limits for the keys of a per-key quota. It replaces both the quota's rates and its allowances. */
export interface QuotaPlan {
  /** Up to four rate limits, each with a different `perMs`. A take must fit all of them. Required without `allowances`. */
  readonly bandwidths: readonly Bandwidth[]
  /** Limits on a key's usage in calendar windows, each with a different `per`. */
  readonly allowances?: readonly Allowance[]
}

/** A quota's spec and current usage. */
export interface QuotaView {
  readonly name: string
  /** Increases with every change of the spec. */
  readonly version: number
  /** The version at which the quota was created, if known. Earlier versions belong to a deleted quota of this name. */
  readonly made?: number
  readonly spec: QuotaSpec
  /** Tokens in the emptiest bucket, as of the applied state. Always 0 for a per-key quota. */
  readonly available: number
  /** Tokens that members and clients have prefetched and not yet reported as spent. */
  readonly outstanding: number
  /** Time until neither the quota nor an ancestor is paused. Absent if none is. */
  readonly pausedMs?: number
}

/** The level and refill rate of one bucket that a take is charged to, in the quota or in an ancestor. */
export interface Flow {
  /** Tokens in the bucket. */
  readonly tokens: number
  /** Tokens added per millisecond. */
  readonly perMs: number
}

/** The fields of a spec that have one scalar value. */
export type QuotaSettings = Omit<QuotaSpec, keyof QuotaPlan | 'timeZone' | 'keys' | 'plans'>

/** Declares each setting for the encodings, HTTP and the CLI. ../operations/README.md explains how to add one. */
export const QUOTA_SETTINGS: SettingsOf<QuotaSettings> = {
  parent: {
    ...nullable(text('A quota that every take from this one also takes from', checkName)),
    default: null,
    affectsParent: true,
    flag: {
      name: 'parent',
      format: 'name',
      value: 'QUOTA',
      help: 'parent quota; every take is also charged to the parent',
    },
  },
  weight: {
    ...integer(1, LIMITS.quotaWeightMax, 'Relative share of the parent under contention'),
    default: 1,
    affectsParent: true,
    flag: { name: 'weight', help: "share of the parent's tokens relative to sibling quotas, when tokens are scarce" },
  },
  guaranteedPercent: {
    ...integer(0, 100, "Percentage of the parent's tokens that goes to this quota first"),
    default: 0,
    affectsParent: true,
    flag: {
      name: 'guaranteed',
      value: 'PERCENT',
      help: "percentage of the parent's tokens that this quota gets first",
    },
  },
  borrow: {
    ...flag('Whether it may use more of the parent than guaranteedPercent'),
    default: true,
    affectsParent: true,
    flag: { name: 'no-borrow', help: 'never use more of the parent than --guaranteed' },
  },
  initial: {
    ...nullable(integer(0, LIMITS.quotaTokensMax, 'Tokens that a new bucket starts with; null means full')),
    default: null,
    affectsParent: false,
    flag: { name: 'initial', help: 'tokens in the bucket when the quota is created (default: full)' },
  },
  perKey: {
    ...flag(
      'Keep a separate bucket for each rate-limit key. It cannot be combined with `parent`. Every PUT of a ' +
        'per-key quota must state it',
    ),
    default: false,
    affectsParent: false,
    flag: { name: 'per-key', help: 'keep a separate bucket for each key, such as a customer or an IP address' },
  },
  shadow: {
    ...flag('Count requests but never deny them'),
    default: false,
    // Turning it on needs `quota:set` on every ancestor, which `missingQuotaRight` checks separately.
    affectsParent: false,
    flag: { name: 'shadow', help: 'count usage, but never deny a take' },
  },
  whenUnavailable: {
    ...scalar(
      oneOf(['deny', 'allow'], 'What to do with a take that the cluster cannot decide, as when it has no leader')
        .schema,
      checkWhenUnavailable,
    ),
    default: 'deny',
    affectsParent: true,
    flag: { name: 'when-unavailable', value: 'ANSWER', help: 'what to do with a take if the cluster cannot decide it' },
  },
  total: {
    // Null is encoded too, because it removes the total, whereas an omission keeps it.
    ...tagged(
      nullable(
        text(
          'Per-key quotas only: one rate that all keys share fairly, such as `1000/s`, or `1000/s:500` with a ' +
            'burst of at least 10. It cannot be combined with `keys`. A change that omits it keeps it, and null ' +
            'removes it',
          checkTotal,
        ),
      ),
      { tag: 1, format: TOTAL_FORMAT },
    ),
    affectsParent: false,
    flag: {
      name: 'total',
      value: 'RATE',
      help: 'with --per-key: one rate that all keys share fairly, such as 1000/s, or none',
    },
  },
}

const SETTINGS = settingsCodec<QuotaSettings>(QUOTA_SETTINGS)

export const QUOTA_SETTING_NAMES = Object.keys(QUOTA_SETTINGS) as readonly (keyof QuotaSettings)[]

export const QUOTA_FIELD_NAMES: readonly string[] = [
  'bandwidths',
  'allowances',
  'timeZone',
  ...QUOTA_SETTING_NAMES,
  'keys',
  'plans',
]

/** Defaults for omitted fields. */
export const QUOTA_DEFAULTS: Omit<QuotaSpec, 'bandwidths'> = { ...SETTINGS.check({}), keys: [], plans: {} }

/**
 * Stands in for the bandwidths of a limit that has only allowances or a total, in every checked spec, because the
 * stored and the wire encodings need at least one. `shownSpec` removes it.
 */
const NO_RATE: Bandwidth = { tokens: LIMITS.quotaTokensMax, perMs: 1, burst: LIMITS.quotaTokensMax }

/** The bandwidths of a quota or a plan, without the stand-in for none. */
export function ratesOf({ bandwidths, allowances, total }: QuotaPlan & Pick<QuotaSpec, 'total'>): readonly Bandwidth[] {
  if (bandwidths.length !== 1) return bandwidths
  const { tokens, perMs, burst } = bandwidths[0]!
  const isStandIn = perMs === NO_RATE.perMs && Math.min(tokens, burst) === NO_RATE.tokens
  return isStandIn && (allowances?.length || total) ? [] : bandwidths
}

/** The quota's own limit, and then those of its plans. */
export const limitsOf = (spec: QuotaSpec): readonly QuotaPlan[] => [spec, ...Object.values(spec.plans)]

const periodsBySpec = new WeakMap<QuotaSpec, readonly Period[]>()

/** The periods in which a quota counts every key's usage: those of its own allowances and of any plan's. */
export function periodsOf(spec: QuotaSpec): readonly Period[] {
  let periods = periodsBySpec.get(spec)
  if (periods === undefined) {
    const allowances = limitsOf(spec).flatMap((limit) => limit.allowances ?? [])
    periods = PERIODS.filter((period) => allowances.some(({ per }) => per === period))
    periodsBySpec.set(spec, periods)
  }
  return periods
}

/** Applies `change` to the quota's own limit, and to each plan with its name. */
export function mapLimits(spec: QuotaSpec, change: (limit: QuotaPlan, plan?: string) => QuotaPlan): QuotaSpec {
  const { bandwidths, allowances, ...rest } = spec
  const plans = Object.entries(spec.plans).map(([name, plan]) => [name, change(plan, name)] as const)
  return { ...change({ bandwidths, ...(allowances && { allowances }) }), ...rest, plans: Object.fromEntries(plans) }
}

/** A checked spec as users see it: a limit that has only allowances or a total has no bandwidths. */
export const shownSpec = (spec: QuotaSpec): QuotaSpec =>
  mapLimits(spec, (limit, plan) => ({ ...limit, bandwidths: ratesOf(plan === undefined ? spec : limit) }))

/**
 * Removes empty `allowances`, the default `timeZone` and a null `total`, as in a stored spec. In a change, by contrast,
 * an omitted field keeps its stored value.
 */
export function withoutAllowanceDefaults({ timeZone = DEFAULT_TIME_ZONE, total, ...spec }: QuotaSpec): QuotaSpec {
  return {
    ...mapLimits(spec, ({ bandwidths, allowances }) => ({ bandwidths, ...(allowances?.length && { allowances }) })),
    ...(timeZone !== DEFAULT_TIME_ZONE && { timeZone }),
    ...(total && { total }),
  }
}

/** Fills in `allowances` and `timeZone`, so that a change replaces them. */
export const withAllowanceDefaults = (spec: QuotaSpec): QuotaSpec => ({
  timeZone: DEFAULT_TIME_ZONE,
  ...mapLimits(spec, (limit) => ({ allowances: [], ...limit })),
})

export const hasAllowanceFields = (spec: QuotaSpec): boolean =>
  spec.timeZone !== undefined || limitsOf(spec).some(({ allowances }) => allowances !== undefined)

/** The first format that can store the spec. */
export function formatOfQuota(spec: QuotaSpec): number {
  const withoutAllowances = Object.keys(spec.plans).length > 0 ? KEY_FORMAT : QUOTA_FORMAT
  return Math.max(hasAllowanceFields(spec) ? ALLOWANCE_FORMAT : withoutAllowances, ...SETTINGS.formatsOf(spec))
}

/** The smallest burst, which is the most that one take can cost. */
export function burstOf({ bandwidths }: QuotaSpec): number {
  let least = Number.POSITIVE_INFINITY
  for (const { burst } of bandwidths) if (burst < least) least = burst
  return least
}

/** The sustained rate of the slowest bandwidth, in tokens per millisecond. */
export function tokensPerMsOf({ bandwidths }: QuotaSpec): number {
  let least = Number.POSITIVE_INFINITY
  for (const { tokens, perMs } of bandwidths) if (tokens / perMs < least) least = tokens / perMs
  return least
}

/** Looks up a plan by name, ignoring inherited properties such as `toString`. */
export function planOf({ plans }: QuotaSpec, name: string): QuotaPlan | undefined {
  return Object.hasOwn(plans, name) ? plans[name] : undefined
}

/** The CLI and the libraries call bandwidths rates. */
function fieldMeantBy(name: string): string | undefined {
  if (!/^(rate|removeRate)s?$/.test(name)) return undefined
  return name.startsWith('rate') ? 'bandwidths' : 'removeBandwidths'
}

/** Validates a user-supplied spec and fills in defaults. Throws ProtocolError INVALID_ARGUMENT, naming the field. */
export function checkQuotaSpec(value: unknown): QuotaSpec {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalidArgument(`quota must be an object, not ${describe(value)}`)
  const given: Record<string, unknown> = { ...value }
  for (const field of Object.keys(given))
    if (!QUOTA_FIELD_NAMES.includes(field)) throw unknownField(null, field, 'quota', fieldMeantBy(field))
  const { bandwidths, allowances, timeZone, keys = [], plans = {} } = given
  const limit = checkLimit(bandwidths, allowances, null, given.total !== undefined && given.total !== null)
  return checkConstraints({
    // If a spread came first, V8 would give each spec its own hidden class.
    bandwidths: limit.bandwidths,
    ...(limit.allowances && { allowances: limit.allowances }),
    ...(timeZone !== undefined && { timeZone: checkTimeZone(timeZone) }),
    ...SETTINGS.check(given),
    keys: checkArray(keys, 'keys').map(checkKeyOverride),
    plans: checkPlans(plans),
  })
}

/** Validates a key of a per-key quota: any string of 1 to 255 bytes of UTF-8. */
export function checkQuotaKey(value: unknown, field: FieldName = 'key'): string {
  const key = checkString(value, field, LIMITS.quotaKeyBytesMax)
  if (key === '') throw invalidField(field, 'must not be empty')
  return key
}

export function quotaFields(spec: QuotaSpec): Scalar[] {
  const fields = SETTINGS.writeFixed(spec)
  fields.push(spec.bandwidths.length)
  for (const { tokens, perMs, burst } of spec.bandwidths) fields.push(tokens, perMs, burst)
  fields.push(spec.keys.length)
  for (const [key, quota] of spec.keys) fields.push(key, quota)
  const plans = Object.entries(spec.plans)
  if (plans.length > 0) fields.push(true, plans.length)
  for (const [name, { bandwidths }] of plans) {
    fields.push(name, bandwidths.length)
    for (const { tokens, perMs, burst } of bandwidths) fields.push(tokens, perMs, burst)
  }
  if (hasAllowanceFields(spec)) pushAllowances(fields, spec)
  fields.push(...SETTINGS.writeTagged(spec))
  return fields
}

function pushAllowances(fields: Scalar[], spec: QuotaSpec): void {
  const limits = limitsOf(spec)
  const complete = limits.every(({ allowances }) => allowances !== undefined)
  const listed = [...limits.entries()].filter(
    ([, { allowances }]) => allowances && (allowances.length > 0 || !complete),
  )
  fields.push(false, spec.timeZone ?? null, complete, listed.length)
  for (const [index, { allowances }] of listed) {
    fields.push(index, allowances!.length)
    for (const { tokens, per } of allowances!) fields.push(tokens, per)
  }
}

/** Decodes the spec that starts at index `from`, and returns the index after it. Throws ProtocolError. */
export function quotaOfFields(f: readonly unknown[], from: number): { readonly spec: QuotaSpec; readonly end: number } {
  let at = from + SETTINGS.fixedCount
  const readBandwidths = () => {
    const bandwidths: unknown[] = []
    for (let left = checkNatural(f[at++], 'bandwidths'); left > 0 && at < f.length; left--, at += 3) {
      bandwidths.push({ tokens: f[at], perMs: f[at + 1], burst: f[at + 2] })
    }
    return bandwidths
  }
  const bandwidths = readBandwidths()
  const keys: unknown[] = []
  for (let left = checkNatural(f[at++], 'keys'); left > 0 && at < f.length; left--, at += 2)
    keys.push([f[at], f[at + 1]])
  const plans: [string, Record<string, unknown>][] = []
  if (f[at] === true) {
    at++
    for (let left = checkNatural(f[at++], 'plans'); left > 0 && at < f.length; left--)
      plans.push([checkText(f[at++], 'plan'), { bandwidths: readBandwidths() }])
  }
  const own: Record<string, unknown> = { bandwidths }
  if (f[at] === false) {
    const reader = new ArrayReader(f, at + 1)
    const limits = [own, ...plans.map(([, plan]) => plan)]
    own.timeZone = reader.next() ?? undefined
    if (checkBoolean(reader.next(), 'complete')) for (const limit of limits) limit.allowances = []
    reader.list(() => {
      const limit = limits[checkInteger(reader.next(), 'limit', 0, plans.length)]!
      limit.allowances = reader.list(() => ({ tokens: reader.next(), per: reader.next() }))
    })
    at = reader.at
  }
  const { values, end } = SETTINGS.read(f, from, at)
  if (end > f.length) throw invalidArgument('quota spec is truncated')
  return { spec: checkQuotaSpec({ ...own, ...values, keys, plans: Object.fromEntries(plans) }), end }
}

/** The facts about a quota, or else its `plan`, that has neither rates nor allowances. */
export const noLimitFacts = (plan: FieldName | null): ProblemFacts => ({
  reason: 'noLimit',
  values: {},
  field: plan === null ? [] : pathOf(plan)!,
})

/** `plan` is null for the quota's own limit. */
function checkLimit(bandwidths: unknown, given: unknown, plan: FieldName | null, hasTotal = false): QuotaPlan {
  const field = subfield(plan, 'bandwidths')
  if (bandwidths === undefined && given === undefined && !hasTotal)
    throw invalidArgument(
      `${field} or ${subfield(plan, 'allowances')} is required; to change only other settings, use an update`,
      noLimitFacts(plan),
    )
  const allowances = given === undefined ? undefined : checkAllowances(given, subfield(plan, 'allowances'))
  const hasNoRate = (hasTotal || allowances?.length) && checkArray(bandwidths ?? [], field).length === 0
  const rates = hasNoRate ? [NO_RATE] : checkBandwidths(bandwidths, field)
  return allowances === undefined ? { bandwidths: rates } : { bandwidths: rates, allowances }
}

function checkBandwidths(value: unknown, field: FieldName): readonly Bandwidth[] {
  const bandwidths = checkArray(value, field).map((one, at) => checkBandwidth(one, subfield(field, at)))
  const max = LIMITS.quotaBandwidthsMax
  if (bandwidths.length < 1 || bandwidths.length > max) throw invalidField(field, `must have 1 to ${max} entries`)
  if (new Set(bandwidths.map(({ perMs }) => perMs)).size < bandwidths.length)
    throw invalidField(field, 'must each have a different perMs')
  return bandwidths
}

function checkPlans(value: unknown): QuotaSpec['plans'] {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalidValue('plans', 'an object', value)
  const plans = Object.entries(value).map(([name, plan]) => {
    const field = subfield('plans', checkName(name, 'plan name'))
    if (typeof plan !== 'object' || plan === null) throw invalidValue(field, 'an object', plan)
    const { bandwidths, allowances, ...rest } = plan as Record<string, unknown>
    for (const other of Object.keys(rest)) throw unknownField(field, other, 'plan', fieldMeantBy(other))
    return [name, checkLimit(bandwidths, allowances, field)] as const
  })
  return Object.fromEntries(plans)
}

/** Parses a rate or a part of one. An error names the field and its value. */
export function parseRateField<T>(text: string, field: FieldName, parse: (text: string) => T): T {
  const problem = missingRateUnit(text)
  if (problem !== null) throw invalidArgument(`${field}: ${problem}`, invalidValueFacts(field, problem))
  try {
    return parse(text)
  } catch (error) {
    throw invalidField(field, `${JSON.stringify(text)}: ${(error as Error).message}`)
  }
}

export function checkBandwidth(value: unknown, field: FieldName): Bandwidth {
  if (typeof value === 'string') {
    const rate = parseRateField(value, field, parseRateForm)
    if (rate === null) throw invalidValue(field, 'TOKENS/TIME or TOKENS/TIME:BURST, such as 100/s', value)
    return { ...rate, burst: rate.burst || rate.tokens }
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw invalidValue(field, 'an object', value)
  const { tokens, perMs, burst, ...rest } = value as Record<string, unknown>
  for (const name of Object.keys(rest)) throw unknownField(field, name, 'bandwidth')
  const count = checkInteger(tokens, subfield(field, 'tokens'), 1, LIMITS.quotaTokensMax)
  return {
    tokens: count,
    perMs: checkInteger(perMs, subfield(field, 'perMs'), 1, LIMITS.quotaPerMsMax),
    burst: burst === undefined ? count : checkInteger(burst, subfield(field, 'burst'), 1, LIMITS.quotaTokensMax),
  }
}

function checkTotal(value: unknown, field: string): string {
  if (value === 0 || value === false || value === '' || value === 'none')
    throw invalidValue(field, 'a rate, such as 1000/s, or null to remove the total', value)
  if (typeof value === 'number') throw invalidValue(field, `a rate with a period, such as ${value}/s`, value)
  return totalText(checkBandwidth(value, field), field)
}

function checkKeyOverride(value: unknown, at: number): readonly [string, string] {
  const field = subfield('keys', at)
  const pair = checkArray(value, field)
  if (pair.length !== 2) throw invalidValue(field, 'a [key, quota name] pair', value)
  return [checkQuotaKey(pair[0], subfield(field, 0)), checkName(pair[1], subfield(field, 1))]
}

function checkWhenUnavailable(value: unknown): WhenUnavailable {
  const answer = checkText(value, 'whenUnavailable')
  if (answer === 'deny' || answer === 'allow') return answer
  throw invalidValue('whenUnavailable', 'deny or allow', value)
}

/** Checks the constraints that involve more than one field, and the sizes of the lists. */
function checkConstraints(spec: QuotaSpec): QuotaSpec {
  const { keys, perKey, parent, initial, guaranteedPercent } = spec
  const burst = burstOf(spec)
  const plans = Object.keys(spec.plans).length
  if (initial !== null && initial > burst) throw invalidField('initial', `must be at most the smallest burst, ${burst}`)
  if (perKey && parent !== null) throw needsShared('parent')
  if (perKey && initial !== null) throw needsShared('initial')
  if (!perKey && keys.length > 0) throw needsPerKey('keys', 'empty')
  if (keys.length > LIMITS.quotaKeysMax) throw invalidField('keys', `must have at most ${LIMITS.quotaKeysMax} entries`)
  if (new Set(keys.map(([key]) => key)).size < keys.length) throw invalidField('keys', 'must be unique')
  if (!perKey && spec.total) throw needsPerKey('total', 'unset')
  if (spec.total && keys.length > 0) throw overridesEscape(spec.total)
  if (!perKey && plans > 0) throw needsPerKey('plans', 'empty')
  if (!perKey && spec.allowances?.length) throw needsPerKey('allowances', 'empty')
  if (!perKey && (spec.timeZone ?? DEFAULT_TIME_ZONE) !== DEFAULT_TIME_ZONE) throw needsPerKey('timeZone', 'UTC')
  if (plans > LIMITS.quotaPlansMax) throw invalidField('plans', `must have at most ${LIMITS.quotaPlansMax} entries`)
  if (parent === null && guaranteedPercent > 0)
    throw conflictingFields('guaranteedPercent', 'must be 0 without a parent', { expected: '0', given: { parent } })
  if (!spec.borrow && guaranteedPercent === 0)
    throw conflictingFields('borrow', 'must be true if guaranteedPercent is 0', {
      expected: 'on',
      given: { guaranteedPercent },
    })
  return spec
}

/** A key that is charged to another quota would not count toward the total. */
export const overridesEscape = (total: string): ProtocolError =>
  conflictingFields('keys', 'must be empty with a total, which would not limit those keys: give them a plan instead', {
    expected: 'empty',
    given: { total },
  })

const needsShared = (field: string): ProtocolError =>
  conflictingFields(field, 'must be null for a perKey quota', {
    expected: 'unset',
    given: { perKey: true },
    unless: { perKey: false },
  })

const needsPerKey = (field: string, expected: string): ProtocolError =>
  conflictingFields(field, `must be ${expected} unless perKey is true`, {
    expected,
    given: { perKey: false },
    unless: { perKey: true },
  })
