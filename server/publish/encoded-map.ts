/**
 * Encodes the frames of one pool: its map once per version, and its worker states every second. Frame sizes depend
 * only on the pool's limits, never on what has changed.
 */
import {
  appendHistory,
  encodeMap,
  encodeStates,
  historyBytesOf,
  mapBytesOf,
  type PoolMap,
  type PoolSpec,
  statesBytesOf,
  WORKER,
  type WorkerState,
} from '@leasehold/protocol'
import type { PublishLimits } from './limits.js'

export interface EncodedMap {
  readonly table: PoolMap
  readonly map: Uint8Array
  /** The map for clients that asked for the history too. */
  readonly mapWithHistory: Uint8Array
  /** Interval between maps, a whole number of seconds. */
  readonly everyMs: number
}

/** Encodes a map, or returns `last` if that has the same epoch and version. */
export function encodeIfChanged(table: PoolMap, last: EncodedMap | null, limits: PublishLimits): EncodedMap {
  if (last?.table.epoch === table.epoch && last.table.version === table.version) return last
  const everyMs = mapIntervalMs(table.spec, limits)
  const map = encodeMap(table, everyMs)
  return { table, map, mapWithHistory: appendHistory(table, map), everyMs }
}

/** The shortest interval between maps that keeps a client within its bandwidth limit. */
function mapIntervalMs(spec: PoolSpec, limits: PublishLimits): number {
  const { bytesPerSecondMax, mapEveryMsMin, statesEveryMs } = limits
  const leftForMaps = bytesPerSecondMax * (statesEveryMs / 1_000) - statesBytesOf(spec)
  return Math.max(mapEveryMsMin, Math.ceil((mapBytesOf(spec) + historyBytesOf(spec)) / leftForMaps) * statesEveryMs)
}

/**
 * Encodes the current states of a map's workers. The map may be outdated: workers that the pool no longer has get the
 * state `missing`, so a client stops routing to them before its next map arrives.
 */
export function encodeCurrentStates({ table, map }: EncodedMap, current: PoolMap, missing: WorkerState): Uint8Array {
  if (table.version === current.version) return encodeStates(current, map)
  const states = new Map(current.workers.map(({ id, state }) => [id, state]))
  const workers = table.workers.map((worker) => ({ ...worker, state: states.get(worker.id) ?? missing }))
  return encodeStates({ ...table, clusterMs: current.clusterMs, workers }, map)
}

/** Whether any worker of the map is still in use. A pool that was re-created has none of its former workers. */
export function hasActiveWorkers({ table }: EncodedMap, current: PoolMap): boolean {
  if (table.epoch !== current.epoch) return false
  const ids = new Set(table.workers.map(({ id }) => id))
  return current.workers.some(({ id, state }) => state !== WORKER.forgotten && ids.has(id))
}
