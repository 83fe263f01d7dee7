/** `leasehold lease list` and `leasehold lease waiters`: find leases, and show who waits for one. */

import { LIMITS, shownStateOf } from '@leasehold/protocol'
import type { Body } from '../api/bodies.js'
import { type Listing, list, listFlags } from '../api/pagination.js'
import { clientFlags, connect } from '../flags/client.js'
import { command, EXIT } from '../framework/command.js'
import { exitIfIncomplete } from '../io/incomplete.js'
import { formatDuration, jsonLine, table } from '../io/output.js'

/** The time from an ISO 8601 time to a response's `dateMs`, in whole seconds, or `-` if there is none. */
export function formatSince(time: string | undefined, dateMs: number | undefined): string {
  if (time === undefined) return '-'
  const seconds = Math.floor(((dateMs ?? Date.now()) - Date.parse(time)) / 1_000)
  return seconds < 1 ? '0 s' : formatDuration(seconds * 1_000)
}

const { prefix, ...pageFlags } = listFlags

export const listLeases = command({
  name: 'lease list',
  summary: 'list held leases, or find them by holder or waiters',
  operands: [],
  flags: {
    prefix,
    holder: {
      type: 'string',
      format: 'prefix',
      help: 'only leases with a holder or waiter whose name has this prefix',
    },
    waiting: { type: 'boolean', help: 'only leases with waiters' },
    order: {
      type: 'string',
      choices: ['name', 'waiters', 'age', 'wait'],
      default: 'name',
      help: 'sort by name, most waiters, oldest grant or longest wait',
    },
    ...pageFlags,
  },
  notes: [
    'In HOLDER, web-1+2 means the oldest holder, web-1, and two others. WAITED is the longest wait.',
    'A "kept" lease stays held after a run, so that other callers skip the job or wait for a retry.',
  ],
  run({ settings, io }) {
    const { holder, waiting, order } = settings
    const filters = { ...(holder && { holder }), ...(waiting && { waiting: 'true' }), order }
    const head = holder ? [...LEASES.head, 'MATCH'] : LEASES.head
    return list({ ...LEASES, head, filters }, settings, io)
  },
})

const LEASES: Listing<Body<'Lease'>> = {
  path: '/v1/leases',
  field: 'leases',
  head: ['NAME', 'HOLDER', 'TOKEN', 'LEFT', 'STATE', 'WAITERS', 'HELD', 'WAITED'],
  cells: ({ name, holder, token, ttlMs, remainingMs, state, waiters, holderCount, match, ...times }, dateMs) => [
    name,
    holderCount > 1 ? `${holder}+${holderCount - 1}` : holder,
    String(token),
    formatDuration(remainingMs),
    shownStateOf({ state, ttlMs }),
    String(waiters),
    formatSince(times.heldSince, dateMs),
    formatSince(times.waitingSince, dateMs),
    ...(match === undefined ? [] : [`${match.holder} ${match.waiting ? 'waits' : 'holds'}`]),
  ],
}

export const listWaiters = command({
  name: 'lease waiters',
  summary: 'list the waiters of a lease, next first',
  operands: [{ name: 'NAME', format: 'name' }],
  flags: { limit: listFlags.limit, ...clientFlags },
  notes: [`Without --limit, exits 4 if there are more than ${LIMITS.pageMax}.`],
  async run({ settings, operands: [name = ''], io }) {
    const path = `/v1/leases/${encodeURIComponent(name)}/waiters?limit=${settings.limit ?? LIMITS.pageMax}`
    const response = await connect(settings, io).request<Body<'Waiters'>>({ method: 'GET', path })
    const { waiters, count } = response.body
    const rows = waiters.map(({ holder, waitingSince, priority, slots, connected, meta }) =>
      [
        holder,
        waitingSince ?? '-',
        formatSince(waitingSince, response.dateMs),
        priority,
        slots,
        connected ? 'yes' : 'no',
        meta ?? '',
      ].map(String),
    )
    const head = ['HOLDER', 'SINCE', 'WAITED', 'PRIORITY', 'SLOTS', 'CONNECTED', 'META']
    await io.out(settings.json ? jsonLine(response) : table(head, rows, io.color))
    const shown = count > waiters.length && `${waiters.length} of ${count} waiters shown`
    if (settings.limit === undefined) return exitIfIncomplete([shown], io)
    if (shown && !settings.json) io.err(`${shown}\n`)
    return EXIT.ok
  },
})
