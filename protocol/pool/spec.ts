/**
 * What a pool is: how large a tenant's shard of its workers is, and at which pace the map of workers changes. The shape, its limits, and
 * its two forms: an object where people write it (HTTP, the library), a flat array on the wire, in the log and in stored rows.
 *
 *   fields   [shardSize, class, overlapMax, workersMax, workerBytesMax, replacementsMax, forgetMs, settleMs, lookbackMs]
 */

import { LIMITS } from '../limits.js'
import { ProtocolError } from '../protocol-error.js'
import { checkInteger, checkString, checkText } from '../validate/checks.js'
import { checkName } from '../validate/names.js'
import { describe, utf8Bytes } from '../validate/text.js'

/**
 * `stateless`: a tenant's shard is computed from the map, by whoever has it. `isolated`: the cluster keeps each tenant's shard, and no two
 * tenants share more than `overlapMax` workers.
 */
export type PoolClass = 'stateless' | 'isolated'

export interface PoolSpec {
  /** Workers of one tenant. */
  readonly shardSize: number
  readonly class: PoolClass
  /** Workers that two tenants may share. Of the isolated class alone; null in the other. */
  readonly overlapMax: number | null
  /** So many workers the map has room for: its size on the wire is made for them. */
  readonly workersMax: number
  /** The longest id of a worker. */
  readonly workerBytesMax: number
  /** So many of a shard's workers may be replaced by others within an hour: who kills his workers gets no further. */
  readonly replacementsMax: number
  /** A worker that does not check in any more stays in its shards, marked down, for so long. */
  readonly forgetMs: number
  /** Workers that join enter the map together, once in so long; 0: at once. */
  readonly settleMs: number
  /** What was written under an older shard is found by readers for so long. */
  readonly lookbackMs: number
}

/** What a specification has where it does not say. `overlapMax` of the isolated class is half of the shard, rounded down. */
export const POOL_DEFAULTS = {
  shardSize: 4,
  class: 'stateless',
  overlapMax: null,
  workersMax: 100,
  workerBytesMax: 48,
  replacementsMax: 2,
  forgetMs: 60_000,
  settleMs: 5_000,
  lookbackMs: 0,
} as const satisfies PoolSpec

/** Of a worker, as the map shows it. Two bits on the wire. */
export const WORKER = {
  /** Has joined, and is not in the map yet. */
  waiting: 0,
  up: 1,
  /** Did not check in: still in its shards. */
  down: 2,
  /** In no shard; it keeps its place in the order of the deal. */
  forgotten: 3,
} as const
export type WorkerState = (typeof WORKER)[keyof typeof WORKER]

export interface PoolWorker {
  readonly id: string
  readonly zone: string
  readonly weight: number
  readonly state: WorkerState
  /** Of the isolated class: shards name places, whoever has them; -1 in the other. */
  readonly place: number
  /** Cluster time since which it is in the map without a break, and with this weight. */
  readonly sinceMs: number
  /** What it weighed before `sinceMs`; 0: it was not there. */
  readonly weightBefore: number
}

/** A worker that was in shards until `untilMs`: it left, was replaced, or moved to another zone. */
export interface Departure {
  readonly id: string
  readonly zone: string
  /** The largest weight that it had within the lookback window. */
  readonly weight: number
  readonly untilMs: number
}

/** The largest value that a quantity had before `untilMs`. */
export interface Peak {
  readonly value: number
  readonly untilMs: number
}

/** What lookback needs to know about earlier maps. It changes only together with the pool's version. */
export interface PoolHistory {
  /** An earlier, larger `shardSize`. */
  readonly shardSize: Peak
  /** The `replacementsMax` in effect while a worker was down or forgotten, so that shards could include spares. */
  readonly spares: Peak
  readonly departures: readonly Departure[]
}

export const NO_PEAK: Peak = { value: 0, untilMs: 0 }
export const NO_HISTORY: PoolHistory = { shardSize: NO_PEAK, spares: NO_PEAK, departures: [] }

/** Whether a pool with these settings records a history. */
export const keepsHistory = (spec: PoolSpec): boolean => spec.lookbackMs > 0 && spec.class === 'stateless'
/** How many departures its history holds. */
export const departuresMaxOf = (spec: PoolSpec): number => Math.min(spec.workersMax, LIMITS.departuresMax)

/** All that decides which tenant has which workers. */
export interface PoolMap {
  readonly name: string
  /** Of this pool's life: one that was deleted and made anew has a later one. */
  readonly epoch: number
  /** Of the table of workers and the specification: grows with each change of them or of the history, but not with states alone. */
  readonly version: number
  readonly spec: PoolSpec
  /** Cluster time as of which the states are. */
  readonly clusterMs: number
  /** In the order of their ids; those that wait are left out. */
  readonly workers: readonly PoolWorker[]
  /** Absent if the pool keeps none, or the server is too old to send it. */
  readonly history?: PoolHistory
}

/** A pool as readers see it, without its workers. */
export interface PoolView {
  readonly name: string
  readonly epoch: number
  readonly version: number
  readonly spec: PoolSpec
  /** Workers by their states. */
  readonly up: number
  readonly down: number
  readonly waiting: number
  readonly forgotten: number
  /** Nobody is forgotten for the time being: too many are missing, and it may be the cluster that does not see them. */
  readonly frozen: boolean
  /** Of the isolated class: tenants with a shard. */
  readonly tenants: number
}

/** A worker as readers see it, also one that waits. `zone` and `weight` are what it said last: they enter the map with the next window. */
export interface WorkerView {
  readonly id: string
  readonly zone: string
  readonly weight: number
  readonly state: WorkerState
  readonly token: number
  /** Who joined under this id last. */
  readonly principal: string
  readonly ttlMs: number
  /** Until it has to check in; 0 where it has left, or did not. */
  readonly remainingMs: number
}

/** From what a person wrote; absent fields have their defaults. Throws ProtocolError INVALID_ARGUMENT, which names the field. */
export function checkPoolSpec(value: unknown): PoolSpec {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) throw wrong('pool', 'an object', value)
  const given = value as Record<string, unknown>
  for (const field of Object.keys(given)) {
    if (!Object.hasOwn(POOL_DEFAULTS, field))
      throw new ProtocolError('INVALID_ARGUMENT', `${field} is no field of a pool`)
  }
  const defined = Object.fromEntries(Object.entries(given).filter(([, one]) => one !== undefined))
  const spec = { ...POOL_DEFAULTS, ...defined } as Record<keyof PoolSpec, unknown>
  const shardSize = checkInteger(spec.shardSize, 'shardSize', 1, LIMITS.shardSizeMax)
  const workersMax = checkInteger(spec.workersMax, 'workersMax', 1, LIMITS.poolWorkersMax)
  if (shardSize > workersMax) {
    throw new ProtocolError('INVALID_ARGUMENT', `shardSize must be at most workersMax, ${workersMax}, not ${shardSize}`)
  }
  const kind = checkClass(spec.class)
  return {
    shardSize,
    class: kind,
    overlapMax: checkOverlap(kind, shardSize, spec.overlapMax),
    workersMax,
    workerBytesMax: checkInteger(spec.workerBytesMax, 'workerBytesMax', 1, LIMITS.nameBytesMax),
    replacementsMax: checkInteger(spec.replacementsMax, 'replacementsMax', 0, LIMITS.shardSizeMax),
    forgetMs: checkInteger(spec.forgetMs, 'forgetMs', 0, LIMITS.poolPaceMsMax),
    settleMs: checkInteger(spec.settleMs, 'settleMs', 0, LIMITS.poolPaceMsMax),
    lookbackMs: checkInteger(spec.lookbackMs, 'lookbackMs', 0, LIMITS.lookbackMsMax),
  }
}

function checkClass(value: unknown): PoolClass {
  const word = checkText(value, 'class')
  if (word === 'stateless' || word === 'isolated') return word
  throw wrong('class', 'stateless or isolated', value)
}

function checkOverlap(kind: PoolClass, shardSize: number, value: unknown): number | null {
  if (kind === 'stateless') {
    if (value === null) return null
    throw new ProtocolError(
      'INVALID_ARGUMENT',
      'overlapMax must be null in the stateless class: its shards are drawn by chance',
    )
  }
  if (shardSize > LIMITS.isolatedShardMax) {
    throw new ProtocolError(
      'INVALID_ARGUMENT',
      `shardSize must be at most ${LIMITS.isolatedShardMax} in the isolated class`,
    )
  }
  return value === null ? Math.floor(shardSize / 2) : checkInteger(value, 'overlapMax', 0, shardSize - 1)
}

export function poolFields(spec: PoolSpec): (string | number | null)[] {
  const { shardSize, overlapMax, workersMax, workerBytesMax, replacementsMax, forgetMs, settleMs, lookbackMs } = spec
  return [
    shardSize,
    spec.class,
    overlapMax,
    workersMax,
    workerBytesMax,
    replacementsMax,
    forgetMs,
    settleMs,
    lookbackMs,
  ]
}

export const POOL_FIELDS = 9

/** The specification that begins at `from`. Throws ProtocolError for what is none. */
export function poolOfFields(f: readonly unknown[], from: number): PoolSpec {
  if (f.length < from + POOL_FIELDS) throw new ProtocolError('INVALID_ARGUMENT', 'pool ends too early')
  return checkPoolSpec({
    shardSize: f[from],
    class: f[from + 1],
    overlapMax: f[from + 2],
    workersMax: f[from + 3],
    workerBytesMax: f[from + 4],
    replacementsMax: f[from + 5],
    forgetMs: f[from + 6],
    settleMs: f[from + 7],
    lookbackMs: f[from + 8],
  })
}

/** A tenant: any text of 1 to 255 bytes of UTF-8. */
export function checkTenant(value: unknown, field = 'tenant'): string {
  const tenant = checkString(value, field, LIMITS.tenantBytesMax)
  if (tenant === '') throw new ProtocolError('INVALID_ARGUMENT', `${field} must not be empty`)
  return tenant
}

/** A worker's id. Whether it is short enough for the pool is judged where the pool is known. */
export function checkWorkerId(value: unknown, field = 'worker'): string {
  return checkName(value, field)
}

/** A name of 1 to 32 bytes. */
export function checkZone(value: unknown, field = 'zone'): string {
  const zone = checkName(value, field)
  if (utf8Bytes(zone) <= LIMITS.zoneBytesMax) return zone
  throw new ProtocolError('INVALID_ARGUMENT', `${field} must be at most ${LIMITS.zoneBytesMax} bytes`)
}

/** Among the workers of its zone: twice the weight, twice as many tenants. */
export function checkWorkerWeight(value: unknown, field = 'weight'): number {
  return checkInteger(value, field, 1, LIMITS.workerWeightMax)
}

function wrong(field: string, expected: string, value: unknown): ProtocolError {
  return new ProtocolError('INVALID_ARGUMENT', `${field} must be ${expected}, not ${describe(value)}`)
}
