/** `leasehold quota set | delete | take | key | reset`: one request each, over HTTP. (What only reads is in reads.ts.) */
import { type Bandwidth, CONDITION_FORMAT, FIRST_FORMAT, LIMITS } from '@leasehold/protocol'
import { type HttpClient, idempotent } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { conditionFlag, conditionHeaders } from '../../flags/if-version.js'
import { CliError, type Command, command, EXIT, type Settings } from '../../framework/command.js'
import { readNamedKey, readPlan, readRate } from '../../framework/value-parsers.js'
import { answerLine, keyText, pairs, seconds } from '../../io/output.js'
import { described, type QuotaBody, quotaPath } from './format.js'
import { get, listed, top, watch } from './reads.js'

const NAME = { name: 'NAME', format: 'name' } as const

const specFlags = {
  rate: {
    type: 'string',
    many: true,
    format: 'rate',
    value: 'RATE',
    help: 'what flows in, such as 100/s, 1000/1h, or 1000/1h:50 with a burst of 50; all that are given must admit (needed)',
  },
  burst: {
    type: 'integer',
    min: 1,
    max: LIMITS.quotaTokensMax,
    value: 'N',
    help: 'the most at once, of rates that say none (default: as many as the rate has tokens)',
  },
  parent: { type: 'string', format: 'name', value: 'QUOTA', help: 'whoever takes here takes there, too' },
  weight: {
    type: 'integer',
    min: 1,
    max: LIMITS.quotaWeightMax,
    value: 'N',
    default: 1,
    help: 'among those of one parent, where there is not enough for all',
  },
  guaranteed: {
    type: 'integer',
    min: 0,
    max: 100,
    value: 'PERCENT',
    default: 0,
    help: 'so much of what the parent has comes here first',
  },
  'no-borrow': { type: 'boolean', help: 'never more of the parent than is guaranteed' },
  initial: {
    type: 'integer',
    min: 0,
    max: LIMITS.quotaTokensMax,
    value: 'N',
    help: 'tokens that it starts with (default: full)',
  },
  'per-key': { type: 'boolean', help: 'one bucket for each key (a customer, an address)' },
  key: {
    type: 'string',
    many: true,
    format: 'namedKey',
    value: 'KEY=QUOTA',
    help: 'of a --per-key quota: this key has that quota instead; may be given more than once',
  },
  plan: {
    type: 'string',
    many: true,
    format: 'plan',
    value: 'NAME=RATE',
    help: 'of a --per-key quota: a limit for those who name it; may be given more than once',
  },
  shadow: { type: 'boolean', help: 'count, and never deny' },
  'when-unavailable': {
    type: 'string',
    choices: ['deny', 'allow'],
    value: 'ANSWER',
    default: 'deny',
    help: 'where nobody can say',
  },
} as const

/**
 * A member that does not know conditions yet would pass over them and make the change, so the cluster is asked first:
 * once it uses the format that has them, no such member serves any more.
 */
async function knownCondition(http: HttpClient, version: number | undefined): Promise<Record<string, string>> {
  if (version === undefined) return {}
  const { status, body } = await http.ask<{ readonly format?: number }>({
    method: 'GET',
    path: '/v1/cluster',
    expect: [403],
  })
  // A cluster that has roles knows conditions, too.
  if (status !== 403 && (body.format ?? FIRST_FORMAT) < CONDITION_FORMAT) {
    const why = 'some member runs a version that does not know it: finish the upgrade. Nothing was changed'
    throw new CliError(EXIT.unavailable, `--if-version: ${why}`)
  }
  return conditionHeaders(version)
}

const set = command({
  name: 'quota set',
  summary: 'make a quota, or change it as a whole',
  operands: [NAME],
  flags: { ...specFlags, ...conditionFlag('quota'), ...clientFlags },
  needs: ['rate'],
  notes: ['What is left out has its default, also where the quota had something else. A change never adds tokens.'],
  async run({ settings, operands: [name = ''], io }) {
    const body = specOf(settings)
    const http = connect(settings, io)
    const headers = await knownCondition(http, settings['if-version'])
    const answer = await http.ask<QuotaBody>(idempotent({ method: 'PUT', path: quotaPath(name), headers, body }))
    io.out(settings.json ? answerLine(answer) : pairs(described(answer.body), io.color))
    return EXIT.done
  },
})

function specOf(settings: Settings<typeof specFlags>): object {
  const filled = ({ tokens, perMs, burst }: Bandwidth): Bandwidth => {
    return { tokens, perMs, burst: burst || (settings.burst ?? tokens) }
  }
  const bandwidths = settings.rate.map(readRate).map(filled)
  const plans = new Map<string, { readonly bandwidths: Bandwidth[] }>()
  for (const [name, bandwidth] of settings.plan.map(readPlan)) {
    const plan = plans.get(name) ?? { bandwidths: [] }
    plan.bandwidths.push(filled(bandwidth))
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
    keys: settings.key.map(readNamedKey),
    ...(plans.size > 0 && { plans: Object.fromEntries(plans) }),
  }
}

const remove = command({
  name: 'quota delete',
  summary: 'delete a quota',
  operands: [NAME],
  flags: { ...conditionFlag('quota'), ...clientFlags },
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const headers = await knownCondition(http, settings['if-version'])
    const answer = await http.ask(idempotent({ method: 'DELETE', path: quotaPath(name), headers }))
    io.out(settings.json ? answerLine(answer) : `deleted ${name}\n`)
    return EXIT.done
  },
})

interface TakenBody {
  readonly taken: number
  readonly remaining: number
  readonly limit: number
  readonly resetMs: number
  readonly how: string
}

/** Of those answers that are not what they seem. */
const HOW: Readonly<Record<string, string>> = {
  shadow: '; it would have been denied, but for --shadow',
  unavailable: '; nobody could say, and it is set to allow then',
}

const take = command({
  name: 'quota take',
  summary: 'take from a quota, or be told when to come back',
  operands: [NAME],
  flags: {
    cost: { type: 'integer', min: 1, max: LIMITS.quotaTokensMax, value: 'N', default: 1, help: 'so many tokens' },
    key: { type: 'string', format: 'quotaKey', value: 'KEY', help: 'whose bucket, of a --per-key quota' },
    plan: { type: 'string', format: 'name', value: 'PLAN', help: 'under which the key has its limit' },
    'up-to': { type: 'boolean', help: 'as many of them as there are' },
    peek: { type: 'boolean', help: 'take nothing: only say whether it would be admitted' },
    ...clientFlags,
  },
  faults: (settings) => (settings['up-to'] && settings.peek ? ['--up-to and --peek do not go together'] : []),
  notes: ['Exits 0 where it is admitted, 1 where it is denied.'],
  async run({ settings, operands: [name = ''], io }) {
    const { cost, key = null, plan, 'up-to': upTo, peek } = settings
    const answer = await connect(settings, io).ask<TakenBody>({
      method: 'POST',
      path: quotaPath(name, '/take'),
      body: { cost, key, upTo, peek, ...(plan !== undefined && { plan }) },
    })
    if (settings.json) {
      io.out(answerLine(answer))
      return EXIT.done
    }
    const { taken, remaining, limit, resetMs, how } = answer.body
    const what = peek ? `${cost} would be admitted` : `took ${taken}`
    const full = remaining < limit ? `, full in ${seconds(resetMs)}` : ''
    io.out(`${what}; ${remaining} of ${limit} left${full}${HOW[how] ?? ''}\n`)
    return EXIT.done
  },
})

interface KeyBody {
  readonly remaining: number
  readonly limit: number
}

const reset = command({
  name: 'quota reset',
  summary: 'let a key of a quota begin anew',
  operands: [NAME, { name: 'KEY', format: 'quotaKey' }],
  flags: clientFlags,
  notes: ['Its bucket is full then, at whichever server the key is asked for.'],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const path = quotaPath(name, `/keys/${encodeURIComponent(key)}/reset`)
    const answer = await connect(settings, io).ask<KeyBody>({ method: 'POST', path })
    const { remaining, limit } = answer.body
    io.out(settings.json ? answerLine(answer) : `reset ${keyText(key)}; ${remaining} of ${limit} left\n`)
    return EXIT.done
  },
})

interface KeyStateBody extends KeyBody {
  readonly resetMs: number
  readonly plan: string | null
}

const key = command({
  name: 'quota key',
  summary: 'show what a key has left, or give it a plan',
  operands: [NAME, { name: 'KEY', format: 'quotaKey' }],
  flags: {
    plan: { type: 'string', format: 'name', value: 'PLAN', help: 'from now on it has this one, whatever a take names' },
    'no-plan': { type: 'boolean', help: 'it has none of its own any more' },
    ...clientFlags,
  },
  faults: ({ plan, 'no-plan': none }) =>
    plan !== undefined && none ? ['--plan and --no-plan do not go together'] : [],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const http = connect(settings, io)
    const path = quotaPath(name, `/keys/${encodeURIComponent(key)}`)
    const { plan } = settings
    if (plan !== undefined) await http.ask(idempotent({ method: 'PUT', path, body: { plan } }))
    if (settings['no-plan']) await http.ask(idempotent({ method: 'DELETE', path }))
    const answer = await http.ask<KeyStateBody>({ method: 'GET', path })
    const { remaining, limit, resetMs, plan: own } = answer.body
    const full = remaining < limit ? `, full in ${seconds(resetMs)}` : ''
    const under = own === null ? '' : ` under its plan ${own}`
    io.out(settings.json ? answerLine(answer) : `${remaining} of ${limit} left${full}${under}\n`)
    return EXIT.done
  },
})

export const quotaCommands: readonly Command[] = [set, get, listed, remove, take, key, reset, top, watch]
