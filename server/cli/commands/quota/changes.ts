/** `leasehold quota set | delete | take | key | reset`: the commands that change a quota or its tokens. */

import { type Bandwidth, CONDITION_FORMAT, FIRST_FORMAT, LIMITS } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import { type HttpClient, idempotent } from '../../api/http-client.js'
import { explainWithFlags, type FlagChecks, failedChecks } from '../../api/problem.js'
import { clientFlags, connect } from '../../flags/client.js'
import { conditionFlag, conditionHeaders } from '../../flags/if-version.js'
import { CliError, type Command, command, EXIT, type Settings } from '../../framework/command.js'
import { parseKeyOverride, parsePlan, parseRate, parseWait } from '../../framework/value-parsers.js'
import { formatDuration, formatPairs, jsonLine, keyText } from '../../io/output.js'
import { controlCommands } from './controls.js'
import { describeQuota, quotaPath } from './format.js'
import { get, listQuotas, top, watch } from './reads.js'
import { takeWaiting } from './waiting-take.js'

const NAME = { name: 'NAME', format: 'name' } as const

export const specFlags = {
  rate: {
    type: 'string',
    many: true,
    format: 'rate',
    value: 'RATE',
    help: 'refill rate as TOKENS/TIME[:BURST], such as 100/s or 1000/1h:50; may be repeated, and every rate must admit a take (required)',
  },
  burst: {
    type: 'integer',
    min: 1,
    max: LIMITS.quotaTokensMax,
    help: "bucket size for any --rate or --plan without :BURST (default: that rate's token count)",
  },
  parent: {
    type: 'string',
    format: 'name',
    value: 'QUOTA',
    help: 'parent quota; every take is also charged to the parent',
  },
  weight: {
    type: 'integer',
    min: 1,
    max: LIMITS.quotaWeightMax,
    default: 1,
    help: "share of the parent's tokens relative to sibling quotas, when tokens are scarce",
  },
  guaranteed: {
    type: 'integer',
    min: 0,
    max: 100,
    value: 'PERCENT',
    default: 0,
    help: "percentage of the parent's tokens that this quota gets first",
  },
  'no-borrow': { type: 'boolean', help: 'never use more of the parent than --guaranteed' },
  initial: {
    type: 'integer',
    min: 0,
    max: LIMITS.quotaTokensMax,
    help: 'tokens in the bucket when the quota is created (default: full)',
  },
  'per-key': { type: 'boolean', help: 'keep a separate bucket for each key, such as a customer or an IP address' },
  key: {
    type: 'string',
    many: true,
    format: 'namedKey',
    value: 'KEY=QUOTA',
    help: 'with --per-key: charge this key to another quota instead; may be repeated',
  },
  plan: {
    type: 'string',
    many: true,
    format: 'plan',
    value: 'NAME=RATE',
    help: 'with --per-key: define a named plan that a take can select; may be repeated',
  },
  shadow: { type: 'boolean', help: 'count usage, but never deny a take' },
  'when-unavailable': {
    type: 'string',
    choices: ['deny', 'allow'],
    value: 'ANSWER',
    default: 'deny',
    help: 'what to do with a take if the cluster cannot decide it',
  },
} as const

/**
 * Returns the headers for `--if-version`. An older member would ignore them and apply the change, so this first checks
 * the cluster's format: once it includes conditions, no such member is serving.
 */
async function supportedConditionHeaders(
  http: HttpClient,
  version: number | undefined,
): Promise<Record<string, string>> {
  if (version === undefined) return {}
  const { status, body } = await http.request<Partial<Body<'Cluster'>>>({
    method: 'GET',
    path: '/v1/cluster',
    expect: [403],
  })
  // A cluster that has roles also supports conditions.
  if (status !== 403 && (body.format ?? FIRST_FORMAT) < CONDITION_FORMAT) {
    const why =
      'some member runs a version that does not support it, or has --hold-format: finish the upgrade. Nothing was changed'
    throw new CliError(EXIT.unavailable, `--if-version: ${why}`)
  }
  return conditionHeaders(version)
}

const set = command({
  name: 'quota set',
  summary: 'create a quota (rate limit), or replace its settings',
  operands: [NAME],
  flags: { ...specFlags, ...conditionFlag('quota'), ...clientFlags },
  required: ['rate'],
  notes: [
    'Omitted settings are reset to their defaults, even if the quota had other values.',
    'A change never refills a shared quota. Each key keeps its usage, so a larger burst leaves it more tokens.',
  ],
  async run({ settings, operands: [name = ''], io }) {
    const body = buildSpec(settings)
    const http = connect(settings, io)
    const headers = await supportedConditionHeaders(http, settings['if-version'])
    const query = idempotent({ method: 'PUT', path: quotaPath(name), headers, body })
    const response = await http.request<Body<'QuotaSetResponse'>>(query).catch(explainWithFlags(specChecks(body)))
    io.out(settings.json ? jsonLine(response) : formatPairs(describeQuota(response.body), io.color))
  },
})

export function buildSpec(settings: Settings<typeof specFlags>) {
  const withBurst = ({ tokens, perMs, burst }: Bandwidth): Bandwidth => {
    return { tokens, perMs, burst: burst || (settings.burst ?? tokens) }
  }
  const bandwidths = settings.rate.map(parseRate).map(withBurst)
  const plans = new Map<string, { readonly bandwidths: Bandwidth[] }>()
  for (const [name, bandwidth] of settings.plan.map(parsePlan)) {
    const plan = plans.get(name) ?? { bandwidths: [] }
    plan.bandwidths.push(withBurst(bandwidth))
    plans.set(name, plan)
  }
  return {
    bandwidths,
    parent: settings.parent ?? null,
    weight: settings.weight,
    guaranteedPercent: settings.guaranteed,
    borrow: !settings['no-borrow'],
    initial: settings.initial ?? null,
    perKey: settings['per-key'],
    shadow: settings.shadow,
    whenUnavailable: settings['when-unavailable'],
    keys: settings.key.map(parseKeyOverride),
    ...(plans.size > 0 && { plans: Object.fromEntries(plans) }),
  }
}

export function specChecks(spec: ReturnType<typeof buildSpec>): FlagChecks {
  const { bandwidths, parent, initial, perKey, keys, guaranteedPercent } = spec
  const { quotaBandwidthsMax, quotaKeysMax, quotaPlansMax } = LIMITS
  const plans = Object.values(spec.plans ?? {})
  const burst = Math.min(...bandwidths.map((bandwidth) => bandwidth.burst))
  const hasDuplicates = (values: readonly unknown[]) => new Set(values).size < values.length
  const badRates = ({ bandwidths: rates }: { readonly bandwidths: readonly Bandwidth[] }) =>
    rates.length > quotaBandwidthsMax || hasDuplicates(rates.map(({ perMs }) => perMs))
  return {
    [`--rate takes at most ${quotaBandwidthsMax} rates, each with a different TIME`]: badRates(spec),
    [`--plan takes at most ${quotaBandwidthsMax} rates per plan, each with a different TIME`]: plans.some(badRates),
    [`--plan takes at most ${quotaPlansMax} plans`]: plans.length > quotaPlansMax,
    [`--key takes at most ${quotaKeysMax} keys`]: keys.length > quotaKeysMax,
    '--key names the same key twice': hasDuplicates(keys.map(([key]) => key)),
    [`--initial (${initial}) cannot exceed the smallest burst (${burst})`]: (initial ?? 0) > burst,
    '--per-key and --parent cannot be combined': perKey && parent !== null,
    '--per-key and --initial cannot be combined': perKey && initial !== null,
    '--key requires --per-key': !perKey && keys.length > 0,
    '--plan requires --per-key': !perKey && plans.length > 0,
    '--guaranteed requires --parent': parent === null && guaranteedPercent > 0,
    '--no-borrow requires --guaranteed': !spec.borrow && guaranteedPercent === 0,
  }
}

const remove = command({
  name: 'quota delete',
  summary: 'delete a quota',
  operands: [NAME],
  flags: { ...conditionFlag('quota'), ...clientFlags },
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const headers = await supportedConditionHeaders(http, settings['if-version'])
    const response = await http.request(idempotent({ method: 'DELETE', path: quotaPath(name), headers }))
    io.out(settings.json ? jsonLine(response) : `deleted ${name}\n`)
  },
})

function balanceText({ remaining, limit, resetMs }: Body<'Taken' | 'KeyState'>): string {
  return `${remaining} of ${limit} left${remaining < limit ? `, full in ${formatDuration(resetMs)}` : ''}`
}

/** Notes for takes that were admitted without passing the limit check, by the response's `how`. */
const ADMISSION_NOTES: Readonly<Record<string, string>> = {
  shadow: '; it would have been denied without --shadow',
  unavailable: '; admitted by --when-unavailable allow',
}

const take = command({
  name: 'quota take',
  summary: 'take tokens from a quota',
  operands: [NAME],
  flags: {
    cost: { type: 'integer', min: 1, max: LIMITS.quotaTokensMax, default: 1, help: 'number of tokens to take' },
    key: {
      type: 'string',
      format: 'quotaKey',
      value: 'KEY',
      help: 'rate-limit key whose bucket is charged, for a per-key quota',
    },
    plan: { type: 'string', format: 'name', value: 'PLAN', help: 'plan that sets the limit for --key' },
    'up-to': { type: 'boolean', help: 'take as many tokens as are available, up to --cost' },
    peek: { type: 'boolean', help: 'report whether the take would be admitted, without taking anything' },
    wait: {
      type: 'string',
      format: 'wait',
      default: '0ms',
      help: 'how long to wait for the tokens: up to 1h, or forever',
    },
    ...clientFlags,
  },
  validate: ({ peek, 'up-to': upTo, wait }) =>
    failedChecks({
      '--up-to and --peek cannot be combined': peek && upTo,
      '--wait and --peek cannot be combined': peek && parseWait(wait) > 0,
    }),
  notes: [
    'Exits 0 if the take is admitted. If it is denied, prints when to retry and exits 1.',
    'With --wait, it is denied as soon as the tokens cannot arrive in time. An interrupt ends the wait.',
  ],
  async run({ settings, operands: [name = ''], io }) {
    const { cost, key = null, plan, 'up-to': upTo, peek } = settings
    const http = connect(settings, io)
    const body = { cost, key, upTo, peek, ...(plan !== undefined && { plan }) }
    const query = { method: 'POST', path: quotaPath(name, '/take'), body } as const
    const waitMs = parseWait(settings.wait)
    const response = await (waitMs > 0
      ? takeWaiting(http, query, waitMs, io.signal)
      : http.request<Body<'Taken'>>(query))
    if (settings.json) return io.out(jsonLine(response))
    const { taken, how } = response.body
    const what = peek ? `${cost} would be admitted` : `took ${taken}`
    io.out(`${what}; ${balanceText(response.body)}${ADMISSION_NOTES[how] ?? ''}\n`)
  },
})

const reset = command({
  name: 'quota reset',
  summary: "refill one key's bucket in a per-key quota",
  operands: [NAME, { name: 'KEY', format: 'quotaKey' }],
  flags: clientFlags,
  notes: ['The reset applies at every member. It does not end a block.'],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const path = quotaPath(name, `/keys/${encodeURIComponent(key)}/reset`)
    const response = await connect(settings, io).request<Body<'KeyChanged'>>({ method: 'POST', path })
    const { remaining, limit } = response.body
    io.out(settings.json ? jsonLine(response) : `reset ${keyText(key)}; ${remaining} of ${limit} left\n`)
  },
})

function keyStateText(body: Body<'KeyState'>): string {
  if (body.blockedMs !== undefined) return `blocked for ${formatDuration(body.blockedMs)}`
  return body.pausedMs === undefined ? balanceText(body) : `paused for ${formatDuration(body.pausedMs)}`
}

const key = command({
  name: 'quota key',
  summary: "show a key's remaining tokens, or assign it a plan",
  operands: [NAME, { name: 'KEY', format: 'quotaKey' }],
  flags: {
    plan: {
      type: 'string',
      format: 'name',
      value: 'PLAN',
      help: 'assign this plan to the key, overriding any plan that a take selects',
    },
    'no-plan': { type: 'boolean', help: 'remove the plan assigned to the key' },
    ...clientFlags,
  },
  validate: ({ plan, 'no-plan': none }) =>
    plan !== undefined && none ? ['--plan and --no-plan cannot be combined'] : [],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const http = connect(settings, io)
    const path = quotaPath(name, `/keys/${encodeURIComponent(key)}`)
    const { plan } = settings
    if (plan !== undefined) await http.request(idempotent({ method: 'PUT', path, body: { plan } }))
    if (settings['no-plan']) await http.request(idempotent({ method: 'DELETE', path }))
    const response = await http.request<Body<'KeyState'>>({ method: 'GET', path })
    const { plan: assignedPlan } = response.body
    const planNote = assignedPlan === null ? '' : ` under its plan ${assignedPlan}`
    io.out(settings.json ? jsonLine(response) : `${keyStateText(response.body)}${planNote}\n`)
  },
})

export const quotaCommands: readonly Command[] = [
  set,
  get,
  listQuotas,
  remove,
  take,
  key,
  reset,
  ...controlCommands,
  top,
  watch,
]
