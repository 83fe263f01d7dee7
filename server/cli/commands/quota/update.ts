/** `leasehold quota update`: changes only the settings that its flags name. */
import {
  allowanceText,
  ProtocolError,
  parseRateTime,
  periodText,
  planOf,
  type QuotaPlan,
  type QuotaSpec,
  quotaSettingChanges,
  ratesOf,
  rateText,
  updateQuotaSpec,
} from '@leasehold/protocol'
import { connect } from '../../flags/client.js'
import { CliError, command, EXIT } from '../../framework/command.js'
import { keyText } from '../../io/output.js'
import { QUOTAS } from '../apply/quota-kind.js'
import { requireChange, runUpdate, updateFlags } from '../update/update.js'
import { explainOlderServer } from './allowances.js'
import { requireConditions } from './conditions.js'
import { hasUsage, keepsRecords, wouldEraseText } from './records.js'
import {
  buildUpdate,
  type ChangeSettings,
  changeFlags,
  type NamedLimits,
  namedLimits,
  removalFlag,
} from './update-flags.js'

export const update = command({
  name: 'quota update',
  summary: 'change some settings of a quota, and keep the rest',
  operands: [{ name: 'NAME', format: 'name' }],
  flags: { ...changeFlags, ...updateFlags },
  notes: [
    'A rate or allowance replaces the one with the same period, or is added. Limits with other periods still apply.',
    'A rate without a burst keeps a custom burst. The flags that remove something may be repeated.',
    'It prints the difference, and never overwrites a concurrent change. It needs quota:read and quota:set.',
    'A dry run does not check write permissions, the time zone, or conflicts with other quotas.',
  ],
  async run(call) {
    const { settings, given, operands, io } = call
    const [name = ''] = operands
    requireChange(changeFlags, given)
    const http = connect(settings, io)
    const format = await requireConditions(http, 'quota update')
    const apply = async (stored: QuotaSpec): Promise<QuotaSpec> => {
      const spec = applyFlags(stored, settings, given)
      const erases = stored.perKey && !spec.perKey && !(await keepsRecords(http, name, format))
      if (erases && (await hasUsage(http, name, format)))
        throw new CliError(EXIT.rejected, `quota ${name}: ${wouldEraseText(name, 'turning off per-key')}`)
      return spec
    }
    const change = { kind: QUOTAS, changesOf: quotaSettingChanges, apply }
    const { before, after } = await runUpdate<QuotaSpec>(http, change, call).catch(explainOlderServer)
    for (const warning of warningsOf(before, after, settings)) io.err(`leasehold: warning: quota ${name}: ${warning}\n`)
  },
})

/** The CLI's words for the fields that the errors of a spec name. */
const WORDS: Readonly<Record<string, string>> = {
  bandwidths: 'rates',
  perKey: '--per-key',
  guaranteedPercent: '--guaranteed',
  timeZone: '--time-zone',
}
const FIELD = new RegExp(`\\b(${Object.keys(WORDS).join('|')})\\b`, 'g')

function applyFlags(stored: QuotaSpec, settings: ChangeSettings, given: ReadonlySet<string>): QuotaSpec {
  const isBurstAlone = given.has('burst') && !given.has('rate') && !given.has('plan')
  const flags = isBurstAlone ? { ...settings, rate: [onlyRate(stored, settings)] } : settings
  try {
    return updateQuotaSpec(stored, buildUpdate(flags, given))
  } catch (error) {
    if (!(error instanceof ProtocolError)) throw error
    throw new ProtocolError(
      error.code,
      error.message.replaceAll(FIELD, (field) => WORDS[field]!),
    )
  }
}

/** The rate that a lone `--burst` changes, without its burst. */
function onlyRate(stored: QuotaSpec, { 'remove-rate': removed = [] }: ChangeSettings): string {
  const rates = ratesOf(stored)
    .filter(({ perMs }) => !removed.map(parseRateTime).includes(perMs))
    .map(({ tokens, perMs }) => `${tokens}/${periodText(perMs)}`)
  if (rates.length === 1) return rates[0]!
  const has = rates.length === 0 ? 'no rate' : `the rates ${rates.join(' and ')}`
  throw new ProtocolError('INVALID_ARGUMENT', `it has ${has}, so --burst needs a --rate or a --plan`)
}

/** What the difference does not show: limits that remain beside the named ones, and removals that matched nothing. */
function warningsOf(before: QuotaSpec, after: QuotaSpec, settings: ChangeSettings): string[] {
  const { 'remove-plan': plans = [], 'remove-key': keys = [] } = settings
  const missing = [
    ...plans.filter((plan) => planOf(before, plan) === undefined).map((plan) => `plan ${plan}`),
    ...keys.filter((key) => !before.keys.some(([one]) => one === key)).map((key) => `override of ${keyText(key)}`),
  ]
  const remaining: string[] = []
  for (const [plan, named] of namedLimits(settings)) {
    const owner = plan === null ? '' : ` of plan ${plan}`
    const limitOf = (spec: QuotaSpec) => (plan === null ? spec : planOf(spec, plan))
    missing.push(...missingLimits(limitOf(before), named).map((limit) => limit + owner))
    for (const [kind, limit, note] of otherLimits(limitOf(after)!, named)) {
      const flag = removalFlag(plan, kind, limit).join(' ')
      remaining.push(`the ${kind} ${limit}${owner} still applies${note}; to remove it, use --${flag}`)
    }
  }
  return [...remaining, ...missing.map((what) => `there is no ${what} to remove`)]
}

function missingLimits(limit: QuotaPlan | undefined, { removeBandwidths, removeAllowances }: NamedLimits): string[] {
  const times = removeBandwidths.filter((time) => !limit?.bandwidths.some(({ perMs }) => perMs === parseRateTime(time)))
  const periods = removeAllowances.filter((period) => !limit?.allowances?.some(({ per }) => per === period))
  return [...times.map((time) => `rate per ${time}`), ...periods.map((period) => `allowance per ${period}`)]
}

/** The limits that are of the same kind as a named one, but have another period. */
function* otherLimits(
  limit: QuotaPlan,
  { bandwidths, allowances }: NamedLimits,
): Generator<[kind: string, limit: string, note: string]> {
  for (const rate of ratesOf(limit)) {
    if (bandwidths.length === 0 || bandwidths.some(({ perMs }) => perMs === rate.perMs)) continue
    const isStricter = bandwidths.some(({ tokens, perMs }) => rate.tokens / rate.perMs < tokens / perMs)
    yield ['rate', rateText(rate), isStricter ? ', and is stricter' : '']
  }
  for (const one of limit.allowances ?? [])
    if (allowances.length > 0 && !allowances.some(({ per }) => per === one.per))
      yield ['allowance', allowanceText(one), '']
}
