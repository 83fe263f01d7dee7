/** `leasehold pool set | delete | join | leave`: one change each, over HTTP. (What reads is in reads.ts.) */
import { LIMITS, POOL_DEFAULTS, type PoolSpec } from '@leasehold/protocol'
import { idempotent } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { conditionFlag, conditionHeaders } from '../../flags/if-version.js'
import { type Command, command, EXIT, type Settings } from '../../framework/command.js'
import { readDuration } from '../../framework/value-parsers.js'
import { answerLine, pairs, seconds } from '../../io/output.js'
import { containmentWarning, described, type PoolBody, poolPath } from './format.js'
import { blastRadius, explain, get, listed, shard, workers } from './reads.js'
import { simulate } from './simulate.js'

const NAME = { name: 'NAME', format: 'name' } as const
const WORKER = { name: 'WORKER', format: 'name' } as const

const specFlags = {
  'shard-size': {
    type: 'integer',
    min: 1,
    max: LIMITS.shardSizeMax,
    value: 'N',
    default: POOL_DEFAULTS.shardSize,
    help: 'workers of one tenant',
  },
  class: {
    type: 'string',
    choices: ['stateless', 'isolated'],
    value: 'CLASS',
    default: POOL_DEFAULTS.class,
    help: 'shards are computed by whoever asks, or assigned one by one and kept apart',
  },
  overlap: {
    type: 'integer',
    min: 0,
    max: LIMITS.isolatedShardMax - 1,
    value: 'N',
    help: 'isolated: so many workers two tenants may share (default: half of the shard)',
  },
  'workers-max': {
    type: 'integer',
    min: 1,
    max: LIMITS.poolWorkersMax,
    value: 'N',
    default: POOL_DEFAULTS.workersMax,
    help: 'the pool has room for so many workers',
  },
  'worker-bytes-max': {
    type: 'integer',
    min: 1,
    max: LIMITS.nameBytesMax,
    value: 'N',
    default: POOL_DEFAULTS.workerBytesMax,
    help: 'maximum length of a worker id, in bytes',
  },
  settle: {
    type: 'string',
    format: 'duration',
    value: 'DURATION',
    default: '5s',
    help: 'who joins enters the pool together with others, once in so long',
  },
  forget: {
    type: 'string',
    format: 'duration',
    value: 'DURATION',
    default: '1m',
    help: 'a worker that does not check in is replaced after so long',
  },
  replacements: {
    type: 'integer',
    min: 0,
    max: LIMITS.shardSizeMax,
    value: 'N',
    default: POOL_DEFAULTS.replacementsMax,
    help: 'so many workers of a tenant are replaced within an hour',
  },
  lookback: {
    type: 'string',
    format: 'duration',
    value: 'DURATION',
    default: '0ms',
    help: 'readers look for what was written under an older shard so far back',
  },
} as const

const set = command({
  name: 'pool set',
  summary: 'make a pool of workers, or change it as a whole',
  operands: [NAME],
  flags: { ...specFlags, ...conditionFlag('pool'), ...clientFlags },
  notes: ['What is left out has its default, also where the pool had something else.'],
  async run({ settings, operands: [name = ''], io }) {
    const headers = conditionHeaders(settings['if-version'])
    const query = { method: 'PUT', path: poolPath(name), headers, body: specOf(settings) } as const
    const cluster = connect(settings, io)
    const answer = await cluster.ask<PoolBody>(idempotent(query))
    io.out(settings.json ? answerLine(answer) : pairs(described(answer.body), io.color))
    // The answer has no worker counts. The change has been made, so a read that fails (without pool:read, say) is not an error.
    const read = await cluster.ask<PoolBody>({ method: 'GET', path: poolPath(name) }).catch(() => answer)
    const warning = containmentWarning(read.body)
    if (warning !== null) io.err(warning)
    return EXIT.done
  },
})

/** The return type makes a setting without a flag a compile error. */
function specOf(settings: Settings<typeof specFlags>): Record<keyof PoolSpec, unknown> {
  return {
    shardSize: settings['shard-size'],
    class: settings.class,
    overlapMax: settings.overlap ?? null,
    workersMax: settings['workers-max'],
    lookbackMs: readDuration(settings.lookback),
    forgetMs: readDuration(settings.forget),
    settleMs: readDuration(settings.settle),
    replacementsMax: settings.replacements,
    workerBytesMax: settings['worker-bytes-max'],
  }
}

const remove = command({
  name: 'pool delete',
  summary: 'delete a pool, with its workers and shards',
  operands: [NAME],
  flags: { ...conditionFlag('pool'), ...clientFlags },
  async run({ settings, operands: [name = ''], io }) {
    const headers = conditionHeaders(settings['if-version'])
    const answer = await connect(settings, io).ask(idempotent({ method: 'DELETE', path: poolPath(name), headers }))
    io.out(settings.json ? answerLine(answer) : `deleted ${name}\n`)
    return EXIT.done
  },
})

interface GrantBody {
  readonly token: number
  readonly remainingMs: number
}

const join = command({
  name: 'pool join',
  summary: 'join a pool as a worker, or check in',
  operands: [NAME, WORKER],
  flags: {
    zone: { type: 'string', format: 'zone', value: 'ZONE', help: 'where it runs (default: default)' },
    weight: {
      type: 'integer',
      min: 1,
      max: LIMITS.workerWeightMax,
      value: 'N',
      help: 'twice the weight, twice as many tenants, among the workers of its zone (default: 1)',
    },
    ttl: { type: 'string', format: 'ttl', value: 'DURATION', help: 'it checks in within so long (default: 15s)' },
    token: { type: 'string', format: 'token', value: 'TOKEN', help: 'check in: what it was told when it joined' },
    ...clientFlags,
  },
  notes: ['A worker checks in from its own work loop: so one that is stuck is found out.'],
  async run({ settings, operands: [name = '', worker = ''], io }) {
    const { zone, weight, ttl, token } = settings
    const body = {
      zone,
      weight,
      ttlMs: ttl === undefined ? undefined : readDuration(ttl),
      ...(token !== undefined && { token: Number(token) }),
    }
    const path = poolPath(name, 'workers', worker)
    const answer = await connect(settings, io).ask<GrantBody>(idempotent({ method: 'PUT', path, body }))
    const { token: granted, remainingMs } = answer.body
    const told: [string, string][] = [
      ['worker', worker],
      ['token', String(granted)],
      ['left', seconds(remainingMs)],
    ]
    io.out(settings.json ? answerLine(answer) : pairs(told, io.color))
    return EXIT.done
  },
})

const leave = command({
  name: 'pool leave',
  summary: 'take a worker out of a pool at once',
  operands: [NAME, WORKER],
  flags: {
    token: { type: 'string', format: 'token', value: 'TOKEN', help: 'only if it is still the one that was told this' },
    ...clientFlags,
  },
  notes: ['Its tenants get other workers. Without --token an operator takes it out, whoever works under the id.'],
  async run({ settings, operands: [name = '', worker = ''], io }) {
    const query = settings.token === undefined ? '' : `?token=${settings.token}`
    const path = `${poolPath(name, 'workers', worker)}${query}`
    const answer = await connect(settings, io).ask({ method: 'DELETE', path })
    io.out(settings.json ? answerLine(answer) : `${worker} has left ${name}\n`)
    return EXIT.done
  },
})

export const poolCommands: readonly Command[] = [
  set,
  get,
  listed,
  remove,
  join,
  leave,
  workers,
  shard,
  explain,
  blastRadius,
  simulate,
]
