/**
 * What is published of one pool: its map, encoded once for each version, and the states of its workers, every second anew. The bytes depend on the
 * pool's limits alone, never on what has changed.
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

export interface Edition {
  readonly table: PoolMap
  readonly map: Uint8Array
  /** The map for clients that asked for the history too. */
  readonly mapWithHistory: Uint8Array
  /** A map follows the last one after so long. Whole seconds. */
  readonly everyMs: number
}

/** The edition of this table: the last one, where that is of the same version. */
export function editionOf(table: PoolMap, last: Edition | null, limits: PublishLimits): Edition {
  if (last?.table.epoch === table.epoch && last.table.version === table.version) return last
  const everyMs = everyMsOf(table.spec, limits)
  const map = encodeMap(table, everyMs)
  return { table, map, mapWithHistory: appendHistory(table, map), everyMs }
}

/** As often as a client may be sent the map of such a pool. */
export function everyMsOf(spec: PoolSpec, limits: PublishLimits): number {
  const { bytesPerSecondMax, mapEveryMsMin, statesEveryMs } = limits
  const leftForMaps = bytesPerSecondMax * (statesEveryMs / 1_000) - statesBytesOf(spec)
  return Math.max(mapEveryMsMin, Math.ceil((mapBytesOf(spec) + historyBytesOf(spec)) / leftForMaps) * statesEveryMs)
}

/**
 * The current states of an edition's workers. The edition may be outdated: workers that the pool no longer has get the state `missing`,
 * so a client stops routing to them before its next map arrives.
 */
export function statesOf({ table, map }: Edition, now: PoolMap, missing: WorkerState): Uint8Array {
  if (table.version === now.version) return encodeStates(now, map)
  const states = new Map(now.workers.map(({ id, state }) => [id, state]))
  const workers = table.workers.map((worker) => ({ ...worker, state: states.get(worker.id) ?? missing }))
  return encodeStates({ ...table, clusterMs: now.clusterMs, workers }, map)
}

/** Whether any worker of the edition is still in shards. A pool that was made anew has none of the old one's. */
export function hasAnybody({ table }: Edition, now: PoolMap): boolean {
  if (table.epoch !== now.epoch) return false
  const ids = new Set(table.workers.map(({ id }) => id))
  return now.workers.some(({ id, state }) => state !== WORKER.forgotten && ids.has(id))
}
