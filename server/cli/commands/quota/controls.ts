/** `leasehold quota pause | resume | block | unblock | blocks`: stop takes for a time. */
import { parseDuration } from '@leasehold/protocol'
import type { AnyOf, Body } from '../../api/bodies.js'
import { idempotent } from '../../api/http-client.js'
import { list, listFlags } from '../../api/pagination.js'
import { clientFlags, connect } from '../../flags/client.js'
import { type Command, command, type Io, type Settings } from '../../framework/command.js'
import { formatDuration, jsonLine, keyText } from '../../io/output.js'
import { quotaPath } from './format.js'

const NAME = { name: 'NAME', format: 'name' } as const
const KEY = { name: 'KEY', format: 'quotaKey' } as const
const DURATION = { name: 'DURATION', format: 'suspension' } as const

const blockPath = (name: string, key: string): string => quotaPath(name, `/blocks/${encodeURIComponent(key)}`)

/** Starts a pause or a block, or ends it if `duration` is null. Prints `describe` of the time that remains. */
async function send(
  settings: Settings<typeof clientFlags>,
  io: Io,
  path: string,
  duration: string | null,
  describe: (remaining: string | null) => string,
): Promise<void> {
  const change =
    duration === null
      ? ({ method: 'DELETE', path } as const)
      : ({ method: 'PUT', path, body: { durationMs: parseDuration(duration) } } as const)
  const response = await connect(settings, io).request<AnyOf<'Paused' | 'Blocked'>>(idempotent(change))
  const remainingMs = response.body.pausedMs ?? response.body.blockedMs
  io.out(settings.json ? jsonLine(response) : `${describe(remainingMs ? formatDuration(remainingMs) : null)}\n`)
}

const pause = command({
  name: 'quota pause',
  summary: 'reject all takes from a quota and its descendants for a time',
  operands: [NAME, DURATION],
  flags: clientFlags,
  notes: ['It never shortens a pause.'],
  run: ({ settings, operands: [name = '', duration = ''], io }) =>
    send(settings, io, quotaPath(name, '/pause'), duration, (left) => `paused ${name} for ${left ?? duration}`),
})

const resume = command({
  name: 'quota resume',
  summary: "end a quota's pause",
  operands: [NAME],
  flags: clientFlags,
  run: ({ settings, operands: [name = ''], io }) =>
    send(settings, io, quotaPath(name, '/pause'), null, (left) =>
      left === null ? `resumed ${name}` : `resumed ${name}, but an ancestor is paused for ${left}`,
    ),
})

const block = command({
  name: 'quota block',
  summary: 'reject all takes for one key of a per-key quota for a time',
  operands: [NAME, KEY, DURATION],
  flags: clientFlags,
  notes: ['It never shortens a block.'],
  run: ({ settings, operands: [name = '', key = '', duration = ''], io }) =>
    send(settings, io, blockPath(name, key), duration, (left) => `blocked ${keyText(key)} for ${left ?? duration}`),
})

const unblock = command({
  name: 'quota unblock',
  summary: "end a key's block",
  operands: [NAME, KEY],
  flags: clientFlags,
  notes: ['The key keeps its usage. "quota reset" refills its bucket.'],
  run: ({ settings, operands: [name = '', key = ''], io }) =>
    send(settings, io, blockPath(name, key), null, () => `${keyText(key)} is not blocked now`),
})

const { prefix: _prefix, ...pageFlags } = listFlags

const blocks = command({
  name: 'quota blocks',
  summary: 'list the blocked keys of a per-key quota',
  operands: [NAME],
  flags: { ...pageFlags, after: { ...pageFlags.after, value: 'KEY', help: 'start after this key' } },
  run({ settings, operands: [name = ''], io }) {
    const cells = (row: Body<'Blocks'>['blocks'][number]) => [formatDuration(row.blockedMs), keyText(row.key)]
    const listing = { path: quotaPath(name, '/blocks'), field: 'blocks', head: ['REMAINING', 'KEY'], cells }
    return list(listing, { ...settings, prefix: undefined }, io)
  },
})

export const controlCommands: readonly Command[] = [pause, resume, block, unblock, blocks]
