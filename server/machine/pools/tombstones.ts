/**
 * Decides which tombstones a stateless pool keeps. A tenant's shard comes from the first k + r workers of its deal,
 * including tombstones (k is the largest shard size, r is replacementsMax). A tombstone stops a tenant that crashes its
 * workers from reaching another one, but may leave other tenants with short shards. So tombstones are kept for at most
 * an hour, and only as many as containment needs.
 */
import { LIMITS, type PoolHealth, WORKER } from '@leasehold/protocol'
import type { State } from '../state.js'
import { lastSeenMs, replacementsFor, tooManyMissing } from './frozen.js'
import { recordSpares } from './history.js'
import { type Pool, reachOf, smallestReachOf } from './pool.js'
import { hasLeft, isInMap, isLive, isNewer, isTombstone, mayBeOrderly, type Worker } from './worker.js'

const tenth = (count: number): number => Math.floor(0.1 * count)

const areAllNewer = (workers: readonly Worker[], than: readonly Worker[]): boolean =>
  workers.every((one) => than.every((other) => isNewer(one, other)))

/** Call after `count` workers have expired, been disposed of, or left with `keepPlace`. */
export function recordLoss(state: State, pool: Pool, count: number): void {
  if (!state.pools.tracksReplacement || pool.spec.class === 'isolated') return
  const recentMs = state.time.nowMs - pool.spec.forgetMs
  const lost = pool.workers.filter((one) => one.state === WORKER.down || (one.disposed && one.goneMs >= recentMs))
  if (lost.length === 0 || !isMassLoss(pool, lost)) {
    setUnreplaced(state, pool, pool.unreplaced + count)
    return
  }
  for (const worker of lost) {
    worker.massLoss = true
    state.pools.workers.touch(worker)
  }
  setUnreplaced(state, pool, lost.length - replacementsFor(pool, lost))
}

/** Call after a new or returning worker has joined. */
export function recordJoin(state: State, pool: Pool): void {
  setUnreplaced(state, pool, pool.unreplaced - 1)
}

/**
 * Whether the loss is large enough to freeze the pool, and either exceeds one tenant's reach or took the whole fleet.
 * Workers that entered after it began do not count, because one tenant can crash those in addition to its k + r.
 */
function isMassLoss(pool: Pool, lost: readonly Worker[]): boolean {
  const beganMs = Math.min(...lost.map((one) => Math.max(lastSeenMs(one), one.sinceMs)))
  const victims = lost.filter(({ sinceMs }) => sinceMs <= beganMs)
  const survivors = pool.workers.filter((one) => one.state === WORKER.up && one.sinceMs <= beganMs)
  if (!tooManyMissing(victims.length, victims.length + survivors.length, reachOf(pool))) return false
  return victims.length > reachOf(pool) || areAllNewer(survivors, victims)
}

function setUnreplaced(state: State, pool: Pool, count: number): void {
  const lost = pool.workers.filter((one) => one.state === WORKER.down || isTombstone(one)).length
  const unreplaced = Math.max(0, Math.min(count, lost))
  if (pool.unreplaced === unreplaced) return
  pool.unreplaced = unreplaced
  state.pools.table.touch(pool)
}

/** Removes the tombstones that are not kept, and the workers that have left. */
export function pruneTombstones(state: State, pool: Pool): void {
  const all = newestFirst(pool)
  const cutoffMs = state.time.nowMs - LIMITS.forgottenKeptMs
  const kept = new Set(
    state.pools.tracksReplacement ? toKeep(pool, all, cutoffMs) : toKeepInFormat3(pool, all, cutoffMs),
  )
  for (const worker of all) {
    if (kept.has(worker)) continue
    state.pools.removeWorker(pool, worker)
    recordSpares(state, pool)
  }
  setUnreplaced(state, pool, pool.unreplaced)
}

const newestFirst = ({ workers }: Pool): Worker[] =>
  workers.filter(isTombstone).sort((a, b) => b.goneMs - a.goneMs || b.token - a.token)

/**
 * Keeps the newest max(k + r, n/10) tombstones that one tenant may have caused, replaced or not, and then unreplaced
 * ones up to a total of max(2(k + r), n/10). If a newer generation has replaced the whole fleet, that was a rolling
 * update and no tenant is suspected.
 */
function toKeep(pool: Pool, all: readonly Worker[], cutoffMs: number): Worker[] {
  const { workers, spec } = pool
  const eligible = all.filter((one) => !hasLeft(one) && one.goneMs > cutoffMs && one.id.length <= spec.workerBytesMax)
  const serving = workers.filter(isInMap)
  const share = tenth(serving.length)
  const single = eligible.filter(({ massLoss }) => !massLoss)
  const rolledOver = single.length >= Math.min(reachOf(pool), serving.length) && areAllNewer(serving, single)
  const suspect = rolledOver ? [] : single.slice(0, Math.max(reachOf(pool), share))
  const down = workers.filter(({ state }) => state === WORKER.down).length
  const unreplaced = eligible.slice(0, Math.max(0, pool.unreplaced - down))
  const limit = Math.min(Math.max(2 * reachOf(pool), share), freeEntries(pool))
  return [...new Set([...suspect, ...unreplaced])].slice(0, limit)
}

/** Format 3 logs must replay as they were applied: it kept fewer tombstones than containment needs in small pools. */
function toKeepInFormat3(pool: Pool, all: readonly Worker[], cutoffMs: number): Worker[] {
  const { workers, spec } = pool
  const total = workers.filter(isInMap).length
  const few = Math.min(reachOf(pool), Math.max(1, Math.floor(total / 4)))
  const most = Math.min(Math.max(few, tenth(total)), spec.workersMax - total)
  return all.slice(0, most).filter((one) => !hasLeft(one) && one.goneMs > cutoffMs)
}

/** Counts the map's entries that are empty or hold a tombstone. A returning worker keeps its own tombstone's entry. */
function freeEntries({ workers, spec }: Pool): number {
  return (
    spec.workersMax - workers.filter((one) => isInMap(one) || (isLive(one) && one.state === WORKER.forgotten)).length
  )
}

/**
 * How many new workers fit into the map now. The tombstones that containment needs keep their entries, up to a tenth of
 * workersMax; otherwise each newcomer to a full pool would evict one. If a tenth is too few to contain any tenant, they
 * keep none; format 4 made newcomers wait even then.
 */
export function roomForNewcomers(state: State, pool: Pool): number {
  const { spec } = pool
  if (state.pools.tracksExits && tenth(spec.workersMax) < smallestReachOf(pool)) return Math.max(0, freeEntries(pool))
  const suspect = pool.workers.filter((one) => isTombstone(one) && !hasLeft(one) && !one.massLoss).length
  const reserved = spec.class === 'isolated' ? 0 : Math.min(suspect, reachOf(pool), tenth(spec.workersMax))
  return Math.max(0, freeEntries(pool) - reserved)
}

export function healthOf(state: State, pool: Pool): PoolHealth {
  const newcomers = pool.workers.filter((one) => one.state === WORKER.waiting).length
  const tombstones = pool.workers.filter(isTombstone)
  const strands = pool.spec.class === 'stateless' && tombstones.length >= smallestReachOf(pool)
  return {
    unplaced: Math.max(0, newcomers - roomForNewcomers(state, pool)),
    strandingDisposals: strands ? tombstones.filter(mayBeOrderly).length : 0,
  }
}
