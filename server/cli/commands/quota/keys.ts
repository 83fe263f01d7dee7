/** `leasehold quota key | grant | reset`: read and change one key of a per-key quota. */
import { ANCHOR_MAX, PERIODS } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import { type ApiResponse, type HttpClient, idempotent } from '../../api/http-client.js'
import { failedChecks } from '../../api/problem.js'
import { clientFlags, connect } from '../../flags/client.js'
import { type CliError, type Command, command, type Io } from '../../framework/command.js'
import { formatDuration, jsonLine, keyText } from '../../io/output.js'
import { explainOlderServer } from './allowances.js'
import { findDeniedPlan, readKeyActivity, tryGet } from './denied-plan.js'
import { balanceText, keyPath, limitsTable } from './format.js'
import { jsonWithWaiting, waitingText, warnOfUnreported } from './takes.js'

const NAME = { name: 'NAME', format: 'name' } as const
const KEY = { name: 'KEY', format: 'quotaKey' } as const

const underPlanFlag = {
  'under-plan': {
    type: 'string',
    format: 'name',
    value: 'PLAN',
    help: 'show the limits of a take that selects this plan, without assigning it',
  },
} as const

/** `plan` is the plan that a take would select. */
export function readKey(
  http: HttpClient,
  name: string,
  key: string,
  plan: string | undefined,
): Promise<ApiResponse<Body<'KeyState'>>> {
  const query = plan === undefined ? '' : `?${new URLSearchParams({ plan })}`
  return http.request({ method: 'GET', path: keyPath(name, key, query) })
}

function keyStateText(body: Body<'KeyState'>): string {
  if (body.blockedMs !== undefined) return `blocked for ${formatDuration(body.blockedMs)}`
  return body.pausedMs === undefined ? balanceText(body) : `paused for ${formatDuration(body.pausedMs)}`
}

function planNote(assigned: string | null, selected: string | undefined): string {
  if (assigned === null) return selected === undefined ? '' : ` under plan ${selected}`
  return ` under its plan ${assigned}${(selected ?? assigned) === assigned ? '' : `, which overrides ${selected}`}`
}

/**
 * Reads a key under the plan that its last denied take named. Returns null if there is none, after a warning if the
 * default limit may then be the wrong one.
 */
async function readUnderDeniedPlan(http: HttpClient, name: string, key: string, io: Io) {
  const found = await findDeniedPlan(http, name, key)
  if (found === null) return null
  const { plan } = found
  const body = plan && (await tryGet<Body<'KeyState'>>(http, keyPath(name, key, `?${new URLSearchParams({ plan })}`)))
  if (body) return { body, note: ` under plan ${plan}, which its last denied take named` }
  io.err('assuming the default limit; if takes of this key name a plan, use "quota key" with --under-plan\n')
  return null
}

const key = command({
  name: 'quota key',
  summary: "show a key's remaining tokens and waiting takes, or assign it a plan or an anchor",
  operands: [NAME, KEY],
  flags: {
    plan: {
      type: 'string',
      format: 'name',
      value: 'PLAN',
      help: 'assign this plan to the key, overriding any plan that a take selects',
    },
    'no-plan': { type: 'boolean', help: 'remove the plan assigned to the key' },
    ...underPlanFlag,
    anchor: {
      type: 'integer',
      min: 1,
      max: ANCHOR_MAX,
      value: 'DAY',
      help: "start the key's months on this day, or on the last day of a shorter month",
    },
    'no-anchor': { type: 'boolean', help: "start the key's months on the 1st again" },
    ...clientFlags,
  },
  validate: (settings) =>
    failedChecks({
      '--plan and --no-plan cannot be combined': settings.plan !== undefined && settings['no-plan'],
      '--plan and --under-plan cannot be combined': settings.plan !== undefined && settings['under-plan'] !== undefined,
      '--anchor and --no-anchor cannot be combined': settings.anchor !== undefined && settings['no-anchor'],
    }),
  notes: [
    'A key without an assigned plan is shown under the plan that its last denied take named, except with --json.',
    'If the key has usage or a grant in its current month, a change of its anchor takes effect when that month ends.',
  ],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const http = connect(settings, io)
    const { plan, anchor, 'under-plan': selected } = settings
    const change = (action: string, body: object | undefined) =>
      http.request(idempotent({ method: body ? 'PUT' : 'DELETE', path: keyPath(name, key, action), body }))
    // First, so that an older server rejects the command before it has changed the plan.
    if (anchor !== undefined || settings['no-anchor'])
      await change('/anchor', anchor === undefined ? undefined : { anchor }).catch(explainOlderServer)
    if (plan !== undefined || settings['no-plan']) await change('', plan === undefined ? undefined : { plan })
    const isChange = anchor !== undefined || plan !== undefined || settings['no-anchor'] || settings['no-plan']
    const response = await readKey(http, name, key, selected).catch((error: CliError) => {
      if (!isChange || error.body?.code !== 'FORBIDDEN') throw error
      return null
    })
    if (response === null) return io.err(`changed ${keyText(key)}; showing it needs the permission quota:read\n`)
    const top = isChange ? null : await readKeyActivity(http, name, key)
    const waiting = top?.keys[0]?.waiting
    warnOfUnreported(top ?? {}, io)
    if (settings.json) return io.out(jsonWithWaiting(response, waiting))
    const hasPlan = (response.body.plan ?? selected) !== undefined
    const denied = hasPlan ? null : await readUnderDeniedPlan(http, name, key, io)
    const { body, note } = denied ?? { body: response.body, note: planNote(response.body.plan, selected) }
    const anchorNote = body.anchor === undefined ? '' : `; anchor day ${body.anchor}`
    const waitingNote = waiting === undefined ? '' : `; waiting: ${waitingText(waiting)}`
    io.out(`${keyStateText(body)}${note}${anchorNote}${waitingNote}\n${limitsTable(body.limits, io.color)}`)
  },
})

interface Shown {
  readonly body: Body<'KeyChanged'> | Body<'KeyState'>
  readonly note?: string
}

function changedText(what: string, { body: { remaining, limit, limits }, note = '' }: Shown, io: Io): string {
  return `${what}; ${remaining} of ${limit} left${note}\n${limitsTable(limits, io.color)}`
}

const grant = command({
  name: 'quota grant',
  summary: "add tokens to one key's allowances until their current windows end",
  operands: [NAME, KEY, { name: 'TOKENS', format: 'grantedTokens' }],
  flags: {
    per: {
      type: 'string',
      choices: PERIODS,
      value: 'PERIOD',
      help: 'change only the allowance of this period (default: all)',
    },
    'take-back': { type: 'boolean', help: 'remove up to TOKENS that were granted earlier' },
    ...underPlanFlag,
    ...clientFlags,
  },
  notes: ["Grants add up. They do not change the key's rates or its recorded usage."],
  async run({ settings, operands: [name = '', key = '', count = ''], io }) {
    const { per, 'take-back': takesBack, 'under-plan': plan } = settings
    const tokens = Number(count)
    const body = { tokens: takesBack ? -tokens : tokens, per, plan }
    const http = connect(settings, io)
    const response = await http
      .request<Body<'KeyChanged'>>(idempotent({ method: 'POST', path: keyPath(name, key, '/grant'), body }))
      .catch(explainOlderServer)
    const what = `${takesBack ? `took back up to ${tokens} from` : `granted ${tokens} to`} ${keyText(key)}`
    if (settings.json) return io.out(jsonLine(response))
    const denied = plan === undefined ? await readUnderDeniedPlan(http, name, key, io) : null
    io.out(changedText(what, denied ?? response, io))
  },
})

const reset = command({
  name: 'quota reset',
  summary: "refill one key's bucket in a per-key quota",
  operands: [NAME, KEY],
  flags: clientFlags,
  notes: [
    'The reset applies at every member. It does not end a block.',
    'It also erases the usage in the current windows of allowances. "quota grant" adds tokens and keeps the usage.',
  ],
  async run({ settings, operands: [name = '', key = ''], io }) {
    const path = keyPath(name, key, '/reset')
    const http = connect(settings, io)
    const response = await http.request<Body<'KeyChanged'>>({ method: 'POST', path })
    if (settings.json) return io.out(jsonLine(response))
    const denied = await readUnderDeniedPlan(http, name, key, io)
    io.out(changedText(`reset ${keyText(key)}`, denied ?? response, io))
  },
})

export const keyCommands: readonly Command[] = [key, grant, reset]
