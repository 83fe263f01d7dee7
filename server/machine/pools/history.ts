/**
 * Records what lookback needs about a pool's earlier maps: former workers, larger shard sizes, and when spares may have
 * been in use. Readers filter by time, so expired entries are dropped only when the pool's version changes anyway.
 */
import { departuresMaxOf, keepsHistory, type Peak, WORKER } from '@leasehold/protocol'
import type { State } from '../state.js'
import { departureKey, departuresNewestFirst, type Pool, type SizeRow, sizeKey, sizeRowsOf } from './pool.js'
import type { Worker } from './worker.js'

const isRecording = (state: State, { spec }: Pool): boolean => state.pools.tracksReplacement && keepsHistory(spec)

/** Clients see times rounded up to seconds, so an entry matters for up to a second longer. */
const inWindow = (state: State, { spec }: Pool, timeMs: number): boolean =>
  timeMs + 1_000 > state.time.nowMs - spec.lookbackMs

function raisePeak(state: State, pool: Pool, peak: Peak, value: number): Peak {
  pool.changed = true
  return { value: Math.max(value, inWindow(state, pool, peak.untilMs) ? peak.value : 0), untilMs: state.time.nowMs }
}

/** Records that the pool had this shard size until now. */
export function recordShardSize(state: State, pool: Pool, shardSize: number): void {
  if (isRecording(state, pool)) pool.earlierSize = raisePeak(state, pool, pool.earlierSize, shardSize)
}

/** Records that the row's tenant had this shard size until now. */
export function recordTenantSize(state: State, pool: Pool, row: SizeRow, shardSize: number): void {
  if (isRecording(state, pool)) row.earlier = raisePeak(state, pool, row.earlier, shardSize)
}

/** Records that shards may have included this many spares until now, because a worker was not published as up. */
export function recordSpares(state: State, pool: Pool, spares: number = pool.spec.replacementsMax): void {
  if (isRecording(state, pool)) pool.earlierSpares = raisePeak(state, pool, pool.earlierSpares, spares)
}

/** Records that the worker was in the map, in its current zone, until now. */
export function recordDeparture(state: State, pool: Pool, worker: Worker): void {
  if (!isRecording(state, pool)) return
  const key = departureKey(worker)
  let row = pool.departures.get(key)
  if (row === undefined) {
    row = { saved: 0, change: -1, pool: pool.name, id: worker.id, zone: worker.zone, weight: 0, untilMs: 0 }
    pool.departures.set(key, row)
    state.pools.departures.insert(key, row)
  }
  row.weight = Math.max(row.weight, worker.weight, worker.weightBefore)
  row.untilMs = state.time.nowMs
  state.pools.departures.touch(row)
  pool.changed = true
}

/**
 * Drops the departures that have expired or do not fit the published map. A tombstone's departure is kept, or readers
 * would treat the worker as having left recently.
 */
export function trimHistory(state: State, pool: Pool): void {
  trimRemovedSizes(state, pool)
  const { spec, name } = pool
  let entries = keepsHistory(spec) ? departuresMaxOf(spec) : 0
  for (const row of departuresNewestFirst(pool)) {
    const needed = inWindow(state, pool, row.untilMs) || state.pools.worker(name, row.id)?.state === WORKER.forgotten
    if (needed && row.id.length <= spec.workerBytesMax && entries-- > 0) continue
    pool.departures.delete(departureKey(row))
    state.pools.departures.remove(departureKey(row), row)
  }
}

/**
 * A removed size keeps its row for the lookback window. If the map needs the entry earlier, the size counts for all
 * tenants instead, which makes their lookback larger but never incomplete.
 */
function trimRemovedSizes(state: State, pool: Pool): void {
  const removed = sizeRowsOf(pool).filter(({ size }) => size === 0)
  for (const row of removed.sort((a, b) => a.earlier.untilMs - b.earlier.untilMs)) {
    const needed = keepsHistory(pool.spec) && row.earlier.value > 0 && inWindow(state, pool, row.earlier.untilMs)
    if (needed && pool.sizes.size <= pool.spec.sizedTenantsMax) continue
    if (needed) recordShardSize(state, pool, row.earlier.value)
    pool.sizes.delete(row.tenant)
    state.pools.sizes.remove(sizeKey(row), row)
  }
}
