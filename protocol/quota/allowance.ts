/** Allowances: limits on a key's usage in a calendar window. They are counters in the replicated state. */
import { LIMITS } from '../limits.js'
import { invalidField, invalidValue, unknownField } from '../protocol-error.js'
import { checkArray, checkInteger } from '../validate/checks.js'
import { type FieldName, subfield } from '../validate/field-name.js'

/** Shortest first. */
export const PERIODS = ['minute', 'hour', 'day', 'week', 'month'] as const

/** The length of a calendar window. Weeks start on Monday. */
export type Period = (typeof PERIODS)[number]

/**
 * The tokens that each key may use in one calendar window. Usage is counted exactly, and survives any failure.
 *
 * @example
 * ```ts
 * // 10,000 from the 1st of each month
 * const allowance: Allowance = { tokens: 10_000, per: 'month' }
 * ```
 */
export interface Allowance {
  /** From 0 to 100,000,000,000,000. */
  readonly tokens: number
  /** The length of the calendar window. */
  readonly per: Period
}

export const DEFAULT_TIME_ZONE = 'UTC'
/** The day on which a key's months start, unless it has an anchor. */
export const DEFAULT_ANCHOR = 1
export const ANCHOR_MAX = 31

export function checkPeriod(value: unknown, field: FieldName): Period {
  const period = PERIODS.find((one) => one === value)
  if (period === undefined) throw invalidValue(field, 'minute, hour, day, week or month', value)
  return period
}

/** Checks only the syntax, because members may differ in the zones that they know. */
export function checkTimeZone(value: unknown, field = 'timeZone'): string {
  if (typeof value === 'string' && /^[A-Za-z][\w+/-]{0,63}$/.test(value)) return value
  throw invalidValue(field, 'the name of an IANA time zone, such as Europe/Berlin', value)
}

const PERIOD_OF_UNIT = new Map<string, Period>([
  ...PERIODS.flatMap((period) => [[period, period] as const, [period[0]!, period] as const]),
  ['m', 'minute'],
  ['min', 'minute'],
  ['mo', 'month'],
])

/** Parses the short form, such as `1000/month`. Throws ProtocolError INVALID_ARGUMENT, naming `field`. */
export function parseAllowance(text: string, field: FieldName): Allowance {
  const [, tokens, unit = ''] = /^(\d+)\/([a-z]+)$/.exec(text) ?? []
  const per = PERIOD_OF_UNIT.get(unit)
  if (per === undefined)
    throw invalidValue(field, 'TOKENS/PERIOD with minute, hour, day, week or month, such as 1000/month', text)
  return { tokens: checkInteger(Number(tokens), field, 0, LIMITS.allowanceTokensMax), per }
}

export function checkAllowances(value: unknown, field: FieldName): readonly Allowance[] {
  const allowances = checkArray(value, field).map((one, at) => checkAllowance(one, subfield(field, at)))
  if (new Set(allowances.map(({ per }) => per)).size < allowances.length)
    throw invalidField(field, 'must each have a different period')
  return allowances
}

function checkAllowance(value: unknown, field: FieldName): Allowance {
  if (typeof value === 'string') return parseAllowance(value, field)
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw invalidValue(field, 'an object', value)
  const { tokens, per, ...rest } = value as Record<string, unknown>
  for (const name of Object.keys(rest)) throw unknownField(field, name, 'allowance')
  return {
    tokens: checkInteger(tokens, subfield(field, 'tokens'), 0, LIMITS.allowanceTokensMax),
    per: checkPeriod(per, subfield(field, 'per')),
  }
}
