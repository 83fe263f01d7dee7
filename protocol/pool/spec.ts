/**
 * Pool specs and maps: their types, defaults and validation. A spec is an object in the HTTP API and the client
 * library, and a flat array on the wire, in the log and in stored rows:
 *
 *   [shardSize, class, overlapMax, workersMax, workerBytesMax, replacementsMax, forgetMs, settleMs, lookbackMs]
 *
 * The routing fields [metaBytesMax, sizedTenantsMax] go at the end of whatever contains the spec, unless both are 0.
 */

import { LIMITS } from '../limits.js'
import { conflictingFields, invalidArgument, invalidField, invalidValue, unknownField } from '../protocol-error.js'
import { checkInteger, checkString, checkText } from '../validate/checks.js'
import { describe } from '../validate/text.js'

/**
 * How a pool chooses shards.
 *
 * - `stateless`: shards are computed from the pool map, so any client can compute any tenant's shard locally.
 * - `isolated`: the cluster assigns and stores each shard, and no two tenants share more than `overlapMax` workers.
 */
export type PoolClass = 'stateless' | 'isolated'

/** The settings of a shuffle-sharded worker pool. */
export interface PoolSpec {
  /**
   * Workers per tenant: 1 to 64 (at most 8 in an isolated pool), and no more than `workersMax`.
   * @defaultValue 4
   */
  readonly shardSize: number
  /**
   * Whether shards are computed from the map or assigned by the cluster.
   * @defaultValue `'stateless'`
   */
  readonly class: PoolClass
  /**
   * In an isolated pool, the most workers that two tenants may share: 0 to `shardSize - 1`. Null in a stateless pool.
   * @defaultValue half of `shardSize`, rounded down, in an isolated pool
   */
  readonly overlapMax: number | null
  /**
   * Capacity of the pool, up to 2,000 workers. The published map is always sized for this many.
   * @defaultValue 100
   */
  readonly workersMax: number
  /**
   * Maximum length of a worker ID in bytes, up to 255.
   * @defaultValue 48
   */
  readonly workerBytesMax: number
  /**
   * How many of a shard's workers may be replaced within an hour, 0 to 64. This caps the blast radius of a tenant that
   * crashes its workers.
   * @defaultValue 2
   */
  readonly replacementsMax: number
  /**
   * How long a worker that stopped checking in stays in its shards, marked down, before it is replaced. Up to 1 h.
   * @defaultValue 60000
   */
  readonly forgetMs: number
  /**
   * Workers that join within this window enter the map together. Up to one hour; 0 adds each worker immediately.
   * @defaultValue 5000
   */
  readonly settleMs: number
  /**
   * How long a tenant's former workers stay in its lookback, so that readers can find data written to an earlier shard.
   * Up to 31 days.
   * @defaultValue 0
   */
  readonly lookbackMs: number
  /**
   * Maximum size of a worker's `meta`, such as its address, in bytes of UTF-8. Up to 255; 0 allows none. The published
   * map reserves this much for each of `workersMax` workers.
   * @defaultValue 0
   */
  readonly metaBytesMax: number
  /**
   * How many tenants of a stateless pool may have a stored shard size, up to 500. The published map reserves 262 bytes
   * for each.
   * @defaultValue 0
   */
  readonly sizedTenantsMax: number
}

/** Defaults for omitted fields. In an isolated pool, `overlapMax` defaults to half of `shardSize`, rounded down. */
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
  metaBytesMax: 0,
  sizedTenantsMax: 0,
} as const satisfies PoolSpec

/** Worker states. Each takes two bits on the wire. */
export const WORKER = {
  /** Joined, but not in the map yet. */
  waiting: 0,
  up: 1,
  /** Missed its check-in, but is still in its shards. */
  down: 2,
  /** A tombstone: in no shard, but it keeps its position in the deal. */
  forgotten: 3,
} as const
export type WorkerState = (typeof WORKER)[keyof typeof WORKER]

/** A worker in a pool map. */
export interface PoolWorker {
  readonly id: string
  readonly zone: string
  readonly weight: number
  readonly state: WorkerState
  /** In an isolated pool, the place that this worker occupies; shards refer to places. -1 in a stateless pool. */
  readonly place: number
  /** Cluster time since which the worker has been in the map continuously with this weight. */
  readonly sinceMs: number
  /** The weight before `sinceMs`, or 0 if the worker was not in the map. */
  readonly weightBefore: number
  /** Absent if the worker published none. */
  readonly meta?: string | undefined
  /** An operator has stopped new requests to it. Its `state` is then never `up`, even if it checks in. */
  readonly cordoned?: boolean | undefined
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

/** A tenant's own shard size in a stateless pool. */
export interface StoredSize {
  /** 0 if the size was removed and only lookback still needs this entry. */
  readonly size: number
  /** An earlier, larger size of this tenant. */
  readonly earlier: Peak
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
/** The most departures that the pool's history can hold. */
export const departuresMaxOf = (spec: PoolSpec): number => Math.min(spec.workersMax, LIMITS.departuresMax)

/** Everything that determines which workers a tenant gets. */
export interface PoolMap {
  readonly name: string
  /** Identifies this incarnation of the pool. It increases if the pool is deleted and recreated. */
  readonly epoch: number
  /** Increases when the workers, the spec or the history change, but not when only worker states change. */
  readonly version: number
  readonly spec: PoolSpec
  /** Cluster time at which the worker states were read. */
  readonly clusterMs: number
  /** Sorted by ID. Excludes waiting workers. */
  readonly workers: readonly PoolWorker[]
  /** Absent if the pool keeps none, or the server is too old to send it. */
  readonly history?: PoolHistory
  /** By tenant. Absent if the pool's `sizedTenantsMax` is 0. */
  readonly sizes?: ReadonlyMap<string, StoredSize>
}

/** The tenant's stored shard size, or else the pool's. */
export const shardSizeOf = ({ spec, sizes }: Pick<PoolMap, 'spec' | 'sizes'>, tenant: string): number =>
  sizes?.get(tenant)?.size || spec.shardSize

/** A summary of a pool, without its list of workers. */
export interface PoolView {
  readonly name: string
  /** Identifies this incarnation of the pool. It increases if the pool is deleted and recreated. */
  readonly epoch: number
  /** Increases when the spec or the map changes. */
  readonly version: number
  readonly spec: PoolSpec
  /** Number of workers that are checking in. */
  readonly up: number
  /** Number of workers that missed their check-in but are still in their shards. */
  readonly down: number
  /** Number of workers that joined but are not in the map yet. */
  readonly waiting: number
  /** Number of tombstones: former workers that are in no shard. */
  readonly forgotten: number
  /** Replacement is suspended because so many workers are down that the cluster itself may be partitioned from them. */
  readonly frozen: boolean
  /** In an isolated pool, the number of tenants with a shard. */
  readonly tenants: number
  /** Number of cordoned workers. Each is also counted under its state. */
  readonly cordoned: number
  /** Number of tenants with a stored shard size. */
  readonly sizedTenants: number
  /** The largest of `shardSize` and the stored sizes. Containment is bounded by this. */
  readonly largestShardSize: number
}

/** What a pool's warnings need beyond its view and its map. It is not sent to clients. */
export interface PoolHealth {
  /** Number of waiting workers for which the map has no place. */
  readonly unplaced: number
  /** Number of tombstones from disposals, if the pool has enough tombstones to leave a tenant no worker; else 0. */
  readonly strandingDisposals: number
}

/** Stored by index, so never reorder these. */
export const CRASH_CAUSES = ['expired', 'takeover', 'reported'] as const
/**
 * How the cluster learned of a worker's crash.
 *
 * - `expired`: it missed its check-in.
 * - `takeover`: another process took its ID while it was live.
 * - `reported`: it reported that its work had failed.
 */
export type CrashCause = (typeof CRASH_CAUSES)[number]

/** The crashes of all of a pool's workers. */
export interface PoolCrashes {
  /** The number of crashes since the pool was created. */
  readonly crashes: number
  /** Workers keep crashing after they were restarted. */
  readonly crashLoop: boolean
}

/** A worker that crashed within the last hour. */
export interface CrashedWorker {
  /** The worker's ID. */
  readonly id: string
  /** The number of its crashes since it last went an hour without one. */
  readonly crashes: number
  /** The time since its last crash. */
  readonly agoMs: number
  /** The cause of its last crash. */
  readonly cause: CrashCause
}

/** A worker's status. `zone` and `weight` are as last reported, and enter the map with the next settle window. */
export interface WorkerView {
  readonly id: string
  readonly zone: string
  readonly weight: number
  readonly state: WorkerState
  readonly token: number
  /** The principal that last joined with this ID. */
  readonly principal: string
  readonly ttlMs: number
  /** Time until the next check-in is due; 0 if the worker left or missed it. */
  readonly remainingMs: number
  readonly meta: string | null
  /** Independent of `state`, which is `up` for a cordoned worker that checks in. */
  readonly cordoned: boolean
}

/** Validates a user-supplied spec and fills in defaults. Throws ProtocolError INVALID_ARGUMENT, naming the field. */
export function checkPoolSpec(value: unknown): PoolSpec {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw invalidArgument(`pool must be an object, not ${describe(value)}`)
  const given = value as Record<string, unknown>
  for (const field of Object.keys(given)) {
    if (!Object.hasOwn(POOL_DEFAULTS, field)) throw unknownField(null, field, 'pool')
  }
  const defined = Object.fromEntries(Object.entries(given).filter(([, one]) => one !== undefined))
  const spec = { ...POOL_DEFAULTS, ...defined } as Record<keyof PoolSpec, unknown>
  const shardSize = checkInteger(spec.shardSize, 'shardSize', 1, LIMITS.shardSizeMax)
  const workersMax = checkInteger(spec.workersMax, 'workersMax', 1, LIMITS.poolWorkersMax)
  if (shardSize > workersMax) {
    const problem = `must be at most workersMax, ${workersMax}, not ${shardSize}`
    throw conflictingFields('shardSize', problem, { expected: `at most ${workersMax}`, given: { workersMax } })
  }
  const kind = checkClass(spec.class)
  const workerBytesMax = checkInteger(spec.workerBytesMax, 'workerBytesMax', 1, LIMITS.nameBytesMax)
  return {
    shardSize,
    class: kind,
    overlapMax: checkOverlap(kind, shardSize, spec.overlapMax),
    workersMax,
    workerBytesMax,
    replacementsMax: checkInteger(spec.replacementsMax, 'replacementsMax', 0, LIMITS.shardSizeMax),
    forgetMs: checkInteger(spec.forgetMs, 'forgetMs', 0, LIMITS.poolPaceMsMax),
    settleMs: checkInteger(spec.settleMs, 'settleMs', 0, LIMITS.poolPaceMsMax),
    lookbackMs: checkInteger(spec.lookbackMs, 'lookbackMs', 0, LIMITS.lookbackMsMax),
    metaBytesMax: checkMetaBytesMax(workersMax, workerBytesMax, spec.metaBytesMax),
    sizedTenantsMax: checkSizedTenantsMax(kind, spec.sizedTenantsMax),
  }
}

/** Merges an update into a spec. The result is not checked. A pool that becomes stateless has no overlap limit to keep. */
export const mergePoolUpdate = (stored: PoolSpec, update: Partial<PoolSpec>): PoolSpec => ({
  ...stored,
  ...(update.class === 'stateless' && { overlapMax: null }),
  ...update,
})

/** The map must fit one frame. */
function checkMetaBytesMax(workersMax: number, workerBytesMax: number, value: unknown): number {
  const bytes = checkInteger(value, 'metaBytesMax', 0, LIMITS.workerMetaBytesMax)
  const room = Math.floor(LIMITS.poolTextBytesMax / workersMax) - workerBytesMax
  if (bytes <= room) return bytes
  const expected = `at most ${room} for the map to fit`
  const problem = `must be ${expected}, not ${bytes}: lower it, workersMax (${workersMax}) or workerBytesMax (${workerBytesMax})`
  throw conflictingFields('metaBytesMax', problem, { expected, given: { workersMax, workerBytesMax } })
}

const NEEDS_STATELESS = { given: { class: 'isolated' }, unless: { class: 'stateless' } }
const NEEDS_ISOLATED = { given: { class: 'stateless' }, unless: { class: 'isolated' } }

function checkSizedTenantsMax(kind: PoolClass, value: unknown): number {
  const count = checkInteger(value, 'sizedTenantsMax', 0, LIMITS.sizedTenantsMax)
  if (count === 0 || kind === 'stateless') return count
  const problem = `must be 0 in the isolated class, not ${count}: all of its shards have one size`
  throw conflictingFields('sizedTenantsMax', problem, { expected: '0', ...NEEDS_STATELESS })
}

function checkClass(value: unknown): PoolClass {
  const text = checkText(value, 'class')
  if (text === 'stateless' || text === 'isolated') return text
  throw invalidValue('class', 'stateless or isolated', value)
}

function checkOverlap(kind: PoolClass, shardSize: number, value: unknown): number | null {
  if (kind === 'stateless') {
    if (value === null) return null
    const problem = 'must be null in the stateless class: set class to isolated to limit overlap'
    throw conflictingFields('overlapMax', problem, { expected: 'unset', ...NEEDS_ISOLATED })
  }
  if (shardSize > LIMITS.isolatedShardMax) {
    const expected = `at most ${LIMITS.isolatedShardMax}`
    throw conflictingFields('shardSize', `must be ${expected} in the isolated class`, { expected, ...NEEDS_STATELESS })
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

/** Empty if the spec uses nothing of POOL_ROUTING_FORMAT. */
export const routingFields = ({ metaBytesMax, sizedTenantsMax }: PoolSpec): readonly number[] =>
  metaBytesMax + sizedTenantsMax === 0 ? [] : [metaBytesMax, sizedTenantsMax]

/** Decodes the spec that starts at index `from`, with its `routingFields`. Throws ProtocolError. */
export function poolOfFields(f: readonly unknown[], from: number, routing: readonly unknown[] = []): PoolSpec {
  if (f.length < from + POOL_FIELDS) throw invalidArgument('pool spec is truncated')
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
    metaBytesMax: routing[0],
    sizedTenantsMax: routing[1],
  })
}

/** Validates a tenant: any string of 1 to 255 bytes of UTF-8. */
export function checkTenant(value: unknown, field = 'tenant'): string {
  const tenant = checkString(value, field, LIMITS.tenantBytesMax)
  if (tenant === '') throw invalidField(field, 'must not be empty')
  return tenant
}
