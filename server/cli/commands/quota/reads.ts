/** `leasehold quota get | list | top | watch`: inspect quotas and their busiest or most denied keys. */

import { setTimeout as sleep } from 'node:timers/promises'
import { LIMITS } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import type { ApiResponse, HttpClient } from '../../api/http-client.js'
import { type Listing, list, listFlags } from '../../api/pagination.js'
import { failedChecks } from '../../api/problem.js'
import { clientFlags, connect } from '../../flags/client.js'
import { command, type Io } from '../../framework/command.js'
import { formatDuration, formatPairs, jsonLine, keyText, table } from '../../io/output.js'
import {
  allowancesText,
  describeQuota,
  kindText,
  limitText,
  type QuotaBody,
  quotaPath,
  ratesText,
  timeZoneOf,
} from './format.js'
import { listDenied, readActivity, takesText, warnOfMissing } from './takes.js'

const NAME = { name: 'NAME', format: 'name' } as const
const POLL_INTERVAL_MS = 1_000
/** A row of the list only counts more plans than this. */
const PLAN_NAMES_MAX = 5

export const get = command({
  name: 'quota get',
  summary: "show a quota's settings, available tokens and recent takes",
  operands: [NAME],
  flags: clientFlags,
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const response = await http.request<Body<'Quota'>>({ method: 'GET', path: quotaPath(name) })
    if (settings.json) return io.out(jsonLine(response))
    const pairs = describeQuota(response.body)
    const activity = await readActivity(http, name)
    if (activity !== null && activity.takes.admitted + activity.takes.denied > 0)
      pairs.push(['takes', takesText(activity.takes)])
    io.out(formatPairs(pairs, io.color))
    warnOfMissing(activity ?? {}, io)
  },
})

export const listQuotas = command({
  name: 'quota list',
  summary: 'list quotas, sorted by name or by recent denials',
  operands: [],
  flags: {
    order: {
      type: 'string',
      choices: ['name', 'denied'],
      value: 'ORDER',
      help: 'denied: list up to 100 quotas that denied takes in the last 5 minutes, most denied first',
    },
    ...listFlags,
  },
  validate: ({ order, after, all }) =>
    failedChecks({
      '--order denied cannot be combined with --after or --all': order === 'denied' && (after !== undefined || all),
    }),
  notes: ['WOULD-DENY counts the takes that were admitted only because the quota is in shadow mode.'],
  run: ({ settings, io }) =>
    settings.order === 'denied' ? listDenied(connect(settings, io), settings, io) : list(QUOTAS, settings, io),
})

const QUOTAS: Listing<Body<'Quota'>> = {
  path: '/v1/quotas',
  field: 'quotas',
  head: ['NAME', 'RATE', 'AVAILABLE', 'OUTSTANDING', 'PARENT', 'KIND'],
  cells: (quota) => [
    quota.name,
    ratesText(quota) || '-',
    ...(quota.perKey ? ['-', '-'] : [String(quota.available), String(quota.outstanding)]),
    quota.parent ?? '-',
    [kindText(quota), ...allowanceNotes(quota), plansText(quota), pauseText(quota)]
      .filter((text) => text !== '')
      .join(', '),
  ],
}

function allowanceNotes(quota: QuotaBody): string[] {
  const [allowances, timeZone] = [allowancesText(quota), timeZoneOf(quota)]
  return [allowances && `allowance ${allowances}`, timeZone === null ? '' : `time zone ${timeZone}`]
}

function plansText({ plans = {} }: QuotaBody): string {
  const names = Object.keys(plans)
  if (names.length > PLAN_NAMES_MAX) return `${names.length} plans`
  return names.length === 0 ? '' : `plans ${names.join(' ')}`
}

const pauseText = ({ pausedMs }: QuotaBody): string =>
  pausedMs === undefined ? '' : `paused for ${formatDuration(pausedMs)}`

export const top = command({
  name: 'quota top',
  summary: 'show the busiest or most denied keys of a per-key quota',
  operands: [NAME],
  flags: {
    limit: { type: 'integer', min: 1, max: LIMITS.pageMax, default: 20, help: 'maximum number of keys' },
    order: {
      type: 'string',
      choices: ['requested', 'denied'],
      value: 'ORDER',
      help: 'denied: list only keys that were denied, most denied first',
    },
    key: { type: 'string', format: 'quotaKey', value: 'KEY', help: 'show only this key' },
    ...clientFlags,
  },
  notes: [
    'RATE/S is the recent rate of requested tokens per second. It overestimates by at most MARGIN.',
    'DENIED counts takes in the last 5 minutes. WOULD-DENY counts those that only shadow mode admitted.',
    "PLAN is the key's assigned plan, or else the one that its last denied take named.",
  ],
  async run({ settings, operands: [name = ''], io }) {
    const { limit, order, key } = settings
    const query = new URLSearchParams({ limit: String(limit), ...(order && { order }), ...(key && { key }) })
    const path = quotaPath(name, `/top?${query}`)
    const response = await connect(settings, io).request<Body<'Top'>>({ method: 'GET', path })
    if (settings.json) return io.out(jsonLine(response))
    // Servers up to 0.3.0 do not count takes.
    const { keys, totalPerS, takes, deniedError } = response.body
    const rows = keys.map((row) => [
      formatRate(row.ratePerS),
      formatRate(row.errorPerS),
      String(row.denied ?? '-'),
      String(row.shadowDenied ?? '-'),
      row.plan ?? row.deniedPlan ?? '-',
      keyText(row.key),
    ])
    io.out(table(['RATE/S', 'MARGIN', 'DENIED', 'WOULD-DENY', 'PLAN', 'KEY'], rows, io.color))
    io.err(`all keys together: ${formatRate(totalPerS)}/s${takes === undefined ? '' : `; ${takesText(takes)}`}\n`)
    if (deniedError > 0) io.err(`so many keys are denied that each count may be up to ${deniedError} too low\n`)
    warnOfMissing(response.body, io)
  },
})

const formatRate = (perS: number): string => perS.toFixed(1)

export const watch = command({
  name: 'quota watch',
  summary: 'print a quota whenever it changes',
  operands: [NAME],
  flags: { count: { type: 'integer', min: 1, help: 'exit after printing N lines' }, ...clientFlags },
  notes: ['Polls about once a second until interrupted. With --json, each line is the whole quota.'],
  async run({ settings, operands: [name = ''], io }) {
    let seen = 0
    for await (const { body } of pollChanges(connect(settings, io), name, io)) {
      io.out(settings.json ? `${JSON.stringify(body)}\n` : watchLine(body))
      seen += 1
      if (seen === settings.count) break
    }
  },
})

/** Yields the quota now and after each change, until interrupted. Throws CliError, for example if it is deleted. */
async function* pollChanges(http: HttpClient, name: string, io: Io): AsyncGenerator<ApiResponse<Body<'Quota'>>> {
  for (let last = ''; !io.signal.aborted; ) {
    const response = await http
      .request<Body<'Quota'>>({ method: 'GET', path: quotaPath(name) })
      .catch((error: unknown) => {
        if (io.signal.aborted) return null
        throw error
      })
    if (response === null) return
    if (response.text !== last) yield response
    last = response.text
    await sleep(POLL_INTERVAL_MS, undefined, { signal: io.signal }).catch(() => undefined)
  }
}

function watchLine(quota: QuotaBody): string {
  const { name, version, available = 0, outstanding = 0 } = quota
  const level = quota.perKey ? '' : `  available ${available}  outstanding ${outstanding}`
  const pause = pauseText(quota)
  return `${name}  v${version}  ${limitText(quota)}${level}${pause === '' ? '' : `  ${pause}`}\n`
}
