/** Quotas in the file. The fields are the flags of `quota set`, with the maps `keys` and `plans`. */
import {
  type Bandwidth,
  CONDITION_FORMAT,
  checkName,
  checkQuotaKey,
  checkQuotaSpec,
  LIMITS,
  QUOTA_DEFAULTS,
  type QuotaSpec,
} from '@leasehold/protocol'
import type { YamlNode } from '../../io/yaml-file.js'
import { buildSpec, specChecks, specFlags } from '../quota/changes.js'
import { quotaPath, rateText } from '../quota/format.js'
import type { FieldReader } from './field-reader.js'
import { type Fields, type Kind, sortedFields, type Value } from './kind.js'

const { key: _key, plan: _plan, ...FLAGS } = specFlags
const FIELDS = [...Object.keys(FLAGS), 'keys', 'plans']

function read(node: YamlNode, reader: FieldReader): QuotaSpec | undefined {
  reader.open(node, FIELDS)
  const settings = reader.settings(FLAGS)
  const key = [...reader.map(reader.field('keys'), 'keys')].map(([name, { at, value }]) => {
    reader.attempt(at, () => checkQuotaKey(name, 'a key'))
    return `${name}=${reader.value(value, `keys.${name}`, FLAGS.parent)}`
  })
  const plan = [...reader.map(reader.field('plans'), 'plans')].flatMap(([name, { at, value }]) => {
    reader.attempt(at, () => checkName(name, 'a plan name'))
    const rates = reader.items(value)
    if (rates.length === 0) reader.report(at, `plans.${name} needs a rate, such as 100/s`)
    return rates.map((rate) => `${name}=${reader.value(rate, `plans.${name}`, FLAGS.rate)}`)
  })
  if (!reader.failed && settings.rate.length === 0) reader.report(reader.at('rate'), 'rate is required, such as 100/s')
  if (reader.failed) return undefined
  const spec = buildSpec({ ...settings, key, plan })
  reader.check(specChecks(spec))
  return reader.failed ? undefined : reader.attempt(reader.at(), () => checkQuotaSpec(spec))
}

const ratesOf = (bandwidths: readonly Bandwidth[]): Value =>
  bandwidths.length === 1 ? rateText(bandwidths[0]!) : bandwidths.map(rateText)

function fieldsOf(spec: QuotaSpec): Fields {
  const fields: [string, Value | null][] = [
    ['rate', ratesOf(spec.bandwidths)],
    ['parent', spec.parent],
    ['weight', spec.weight],
    ['guaranteed', spec.guaranteedPercent],
    ['no-borrow', !spec.borrow],
    ['initial', spec.initial],
    ['per-key', spec.perKey],
    ['shadow', spec.shadow],
    ['when-unavailable', spec.whenUnavailable],
    ['keys', sortedFields(spec.keys)],
    ['plans', sortedFields(Object.entries(spec.plans).map(([name, plan]) => [name, ratesOf(plan.bandwidths)]))],
  ]
  return new Map(fields.filter((field): field is [string, Value] => field[1] !== null))
}

export const QUOTAS: Kind<QuotaSpec> = {
  noun: 'quota',
  plural: 'quotas',
  listPath: '/v1/quotas',
  readVerb: 'quota:read',
  writeVerb: 'quota:set',
  countMax: LIMITS.quotasMax,
  path: quotaPath,
  read,
  specOf: (body) => {
    const fields = ['bandwidths', ...Object.keys(QUOTA_DEFAULTS)]
    return checkQuotaSpec(Object.fromEntries(fields.map((field) => [field, (body as Record<string, unknown>)[field]])))
  },
  bodyOf: (spec) => spec,
  formatOf: () => [CONDITION_FORMAT, 'a conditional change'],
  fieldsOf,
  defaults: fieldsOf({ ...QUOTA_DEFAULTS, bandwidths: [] }),
}
