/** `leasehold pool delete | join | leave | cordon | uncordon | resize`, and the list of all pool commands. */

import { LIMITS, parseDuration } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import { idempotent } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { conditionFlag, conditionHeaders } from '../../flags/if-version.js'
import { type Command, command } from '../../framework/command.js'
import { formatDuration, formatPairs, jsonLine, keyText } from '../../io/output.js'
import { poolPath } from './format.js'
import { blastRadius, explain, get, listPools, shard, sizes, workers } from './reads.js'
import { set, update } from './settings.js'
import { simulate } from './simulate.js'

const NAME = { name: 'NAME', format: 'name' } as const
const WORKER = { name: 'WORKER', format: 'name' } as const
const TENANT = { name: 'TENANT', format: 'tenant' } as const

const remove = command({
  name: 'pool delete',
  summary: 'delete a pool, including its workers and shards',
  operands: [NAME],
  flags: { ...conditionFlag('pool'), ...clientFlags },
  async run({ settings, operands: [name = ''], io }) {
    const headers = conditionHeaders(settings['if-version'])
    const response = await connect(settings, io).request(
      idempotent({ method: 'DELETE', path: poolPath(name), headers }),
    )
    io.out(settings.json ? jsonLine(response) : `deleted ${name}\n`)
  },
})

const join = command({
  name: 'pool join',
  summary: 'join a pool as a worker, or check in',
  operands: [NAME, WORKER],
  flags: {
    zone: { type: 'string', format: 'zone', help: 'zone that the worker runs in (default: "default")' },
    weight: {
      type: 'integer',
      min: 1,
      max: LIMITS.workerWeightMax,
      help: 'share of tenants relative to the other workers in the zone (default: 1)',
    },
    ttl: {
      type: 'string',
      format: 'ttl',
      help: 'the worker is marked down unless it checks in within this time (default: 15s)',
    },
    meta: { type: 'string', value: 'TEXT', help: "published to routers, such as the worker's address" },
    takeover: { type: 'boolean', help: 'take the ID at once, even if another process has it, and keep its tenants' },
    token: {
      type: 'string',
      format: 'token',
      help: 'check in instead of joining, with the fencing token that the join returned',
    },
    ...clientFlags,
  },
  validate: ({ takeover, token }) =>
    takeover && token !== undefined ? ['--takeover cannot be combined with --token'] : [],
  notes: ["Check in from the worker's own work loop, so that a stuck worker is detected."],
  async run({ settings, operands: [name = '', worker = ''], io }) {
    const { zone, weight, ttl, meta, takeover, token } = settings
    const body = {
      zone,
      weight,
      ttlMs: ttl === undefined ? undefined : parseDuration(ttl),
      meta,
      ...(takeover && { takeover }),
      ...(token !== undefined && { token: Number(token) }),
    }
    const path = poolPath(name, 'workers', worker)
    const response = await connect(settings, io).request<Body<'WorkerResponse'>>(
      idempotent({ method: 'PUT', path, body }),
    )
    const { token: granted, remainingMs } = response.body
    const fields: [string, string][] = [
      ['worker', worker],
      ['token', String(granted)],
      ['left', formatDuration(remainingMs)],
    ]
    io.out(settings.json ? jsonLine(response) : formatPairs(fields, io.color))
  },
})

const leave = command({
  name: 'pool leave',
  summary: 'remove a worker from a pool immediately',
  operands: [NAME, WORKER],
  flags: {
    token: { type: 'string', format: 'token', help: 'remove the worker only if it still has this fencing token' },
    'keep-place': { type: 'boolean', help: 'for a restart: mark the worker down, but keep it in its shards' },
    ...clientFlags,
  },
  validate: (settings) =>
    settings['keep-place'] && settings.token === undefined
      ? ['--keep-place requires --token; see also "pool cordon"']
      : [],
  notes: ['Its tenants get other workers.'],
  async run({ settings, operands: [name = '', worker = ''], io }) {
    const keepPlace = settings['keep-place'] ? '&keepPlace=true' : ''
    const query = settings.token === undefined ? '' : `?token=${settings.token}${keepPlace}`
    const path = `${poolPath(name, 'workers', worker)}${query}`
    const response = await connect(settings, io).request({ method: 'DELETE', path })
    io.out(settings.json ? jsonLine(response) : `${worker} has left ${name}${keepPlace && ', keeping its place'}\n`)
  },
})

const cordonCommand = (verb: 'cordon' | 'uncordon', summary: string) =>
  command({
    name: `pool ${verb}`,
    summary,
    operands: [NAME, WORKER],
    flags: clientFlags,
    async run({ settings, operands: [name = '', worker = ''], io }) {
      const method = verb === 'cordon' ? 'PUT' : 'DELETE'
      const path = poolPath(name, 'workers', worker, 'cordon')
      const response = await connect(settings, io).request(idempotent({ method, path }))
      io.out(settings.json ? jsonLine(response) : `${verb}ed ${worker}\n`)
    },
  })

const resize = command({
  name: 'pool resize',
  summary: "store or remove a tenant's own shard size",
  operands: [NAME, TENANT],
  flags: {
    size: { type: 'integer', min: 1, max: LIMITS.shardSizeMax, help: 'number of workers for this tenant' },
    clear: { type: 'boolean', help: "return to the pool's shard size" },
    ...clientFlags,
  },
  validate: ({ size, clear }) => ((size === undefined) === !clear ? ['give either --size or --clear'] : []),
  notes: ['The pool needs room for it: see --sized-tenants-max of "pool update".'],
  async run({ settings, operands: [name = '', tenant = ''], io }) {
    const { size } = settings
    const path = poolPath(name, 'sizes', tenant)
    const response = await connect(settings, io).request(
      idempotent(size === undefined ? { method: 'DELETE', path } : { method: 'PUT', path, body: { size } }),
    )
    const result = size === undefined ? "the pool's shard size" : `a shard size of ${size}`
    io.out(settings.json ? jsonLine(response) : `${keyText(tenant)} has ${result}\n`)
  },
})

export const poolCommands: readonly Command[] = [
  set,
  update,
  get,
  listPools,
  remove,
  join,
  leave,
  cordonCommand('cordon', 'stop new requests to a worker, without moving its tenants'),
  cordonCommand('uncordon', 'let a cordoned worker receive requests again'),
  workers,
  shard,
  resize,
  sizes,
  explain,
  blastRadius,
  simulate,
]
