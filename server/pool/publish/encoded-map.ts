/**
 * Encodes the frames of one pool: its map once per version, and its worker states every second. Frame sizes depend
 * only on the pool's limits, never on what has changed.
 */
import {
  appendCordons,
  appendHistory,
  cordonBytesOf,
  encodeMap,
  encodeStates,
  historyBytesOf,
  mapBytesOf,
  type PoolMap,
  type PoolSpec,
  type PoolWorker,
  REMOVED,
  routingFields,
  statesBytesOf,
  WORKER,
} from '@leasehold/protocol'
import type { PublishLimits } from './limits.js'

/** One frame in both layouts. */
export interface Frames {
  /** For clients of 0.2.0, which reject any addition. */
  readonly basic: Uint8Array
  readonly extended: Uint8Array
}

export interface EncodedMap extends Frames {
  readonly table: PoolMap
  /** Interval between maps, a whole number of seconds. */
  readonly everyMs: number
}

/** Encodes a map, or returns `last` if that has the same epoch and version. */
export function encodeIfChanged(table: PoolMap, last: EncodedMap | null, limits: PublishLimits): EncodedMap {
  if (last?.table.epoch === table.epoch && last.table.version === table.version) return last
  const everyMs = mapIntervalMs(table.spec, limits)
  const basic = encodeMap({ ...table, spec: { ...table.spec, metaBytesMax: 0, sizedTenantsMax: 0 } }, everyMs)
  const full = routingFields(table.spec).length > 0 ? encodeMap(table, everyMs) : basic
  return { table, basic, extended: appendHistory(table, full), everyMs }
}

/** The shortest interval between maps that keeps a client within its bandwidth limit. */
function mapIntervalMs(spec: PoolSpec, limits: PublishLimits): number {
  const { bytesPerSecondMax, mapEveryMsMin, statesEveryMs } = limits
  const leftForMaps = bytesPerSecondMax * (statesEveryMs / 1_000) - statesBytesOf(spec) - cordonBytesOf(spec)
  return Math.max(mapEveryMsMin, Math.ceil((mapBytesOf(spec) + historyBytesOf(spec)) / leftForMaps) * statesEveryMs)
}

/**
 * Encodes the current states of a map's workers. The map may be outdated. A client then stops routing to the workers
 * that the pool no longer has, and to those whose meta has changed, before its next map arrives.
 */
export function encodeCurrentStates({ table, basic, extended }: EncodedMap, current: PoolMap): Frames {
  const byId = workersById(current)
  const withStates = (update: (then: PoolWorker, now: PoolWorker | undefined) => PoolWorker): PoolMap => ({
    ...table,
    clusterMs: current.clusterMs,
    workers: table.workers.map((then) => update(then, byId.get(then.id))),
  })
  const forBasic = withStates((then, now) => now ?? { ...then, state: WORKER.forgotten })
  const forExtended = withStates((then, now) => {
    if (now === undefined) return { ...then, state: REMOVED, cordoned: false }
    return now.state === WORKER.up && now.meta !== then.meta ? { ...now, state: WORKER.down } : now
  })
  return {
    basic: encodeStates(forBasic, basic),
    extended: appendCordons(forExtended, encodeStates(forExtended, extended)),
  }
}

const workersById = ({ workers }: PoolMap) => new Map(workers.map((worker) => [worker.id, worker]))

/** Whether a worker of the map has published other meta since. */
export function hasOutdatedMeta({ table }: EncodedMap, current: PoolMap): boolean {
  const byId = workersById(current)
  return table.workers.some((then) => (byId.get(then.id) ?? then).meta !== then.meta)
}

/** Whether any worker of the map is still in use. A pool that was re-created has none of its former workers. */
export function hasActiveWorkers({ table }: EncodedMap, current: PoolMap): boolean {
  if (table.epoch !== current.epoch) return false
  const ids = new Set(table.workers.map(({ id }) => id))
  return current.workers.some(({ id, state }) => state !== WORKER.forgotten && ids.has(id))
}
