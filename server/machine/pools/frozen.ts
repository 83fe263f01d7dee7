/**
 * Decides whether a pool is frozen. If many workers are down and have not been replaced, the cluster may just be
 * partitioned from them, so they stay in their shards.
 */
import { WORKER } from '@leasehold/protocol'
import { type Pool, reachOf } from './pool.js'
import { GENERATION_MS, hasLeft, isInMap, isLive, isNewer, isWaiting, type Worker } from './worker.js'

/** A pool freezes if more than this share of its workers is missing, and more than one tenant can reach. */
const MISSING_SHARE = 0.15

/** `reach` is the most workers that one tenant can reach. */
export function tooManyMissing(missing: number, total: number, reach: number): boolean {
  return 2 * missing >= total || (missing > MISSING_SHARE * total && missing > reach)
}

/** Before POOL_REPLACEMENT_FORMAT, only workers that joined after a loss was detected count as replacements. */
export function isFrozen(pool: Pool, tracksReplacement: boolean): boolean {
  const down = pool.workers.filter(({ state }) => state === WORKER.down)
  if (down.length === 0) return false
  const replaced = tracksReplacement
    ? replacementsFor(pool, down)
    : countJoinedAfter(pool, Math.min(...down.map(({ goneMs }) => goneMs)))
  const missing = down.length - replaced
  return missing > 0 && tooManyMissing(missing, pool.workers.filter(isInMap).length, reachOf(pool))
}

/** Roughly the last check-in of a worker that is down or was disposed of. */
export const lastSeenMs = ({ goneMs, ttlMs }: Worker): number => goneMs - ttlMs

/** The number of live workers that were started in place of these lost ones, after the loss or before it. */
export function replacementsFor(pool: Pool, lost: readonly Worker[]): number {
  const lossMs = Math.min(
    ...lost.map((one) => Math.min(one.goneMs, Math.max(lastSeenMs(one), one.sinceMs + GENERATION_MS))),
  )
  const ahead = countStartedAhead(pool, lost)
  // In any fleet a few workers are newer than the lost ones. Count them only if they replace most of the lost ones.
  return Math.max(countJoinedAfter(pool, lossMs), 2 * ahead > lost.length ? ahead : 0)
}

function countJoinedAfter({ workers }: Pool, timeMs: number): number {
  return workers.filter((one) => isWaiting(one) || (isLive(one) && one.sinceMs > timeMs && one.weightBefore === 0))
    .length
}

/**
 * Counts replacements that were up before the old workers stopped. They appear as two generations in one zone: live
 * workers newer than all lost ones, or lost workers older than all live ones. A zone with no live worker counts none.
 */
function countStartedAhead({ workers }: Pool, lost: readonly Worker[]): number {
  let count = 0
  for (const zone of new Set(lost.map((one) => one.zone))) {
    const old = lost.filter((one) => one.zone === zone).sort((a, b) => a.sinceMs - b.sinceMs)
    const live = workers
      .filter((one) => one.zone === zone && one.state === WORKER.up)
      .sort((a, b) => a.sinceMs - b.sinceMs)
    if (live.length === 0) continue
    const newer = live.filter((one) => isNewer(one, old.at(-1)!)).length
    const older = old.filter((one) => isNewer(live[0]!, one)).length
    count += Math.max(Math.min(newer, old.length), Math.min(older, live.length))
  }
  return count
}

/**
 * Whether every worker in the map has left, none is waiting, and none has been lost since. The last one stays in the
 * map, marked down, as do those that kept their places. No failure awaits replacement, so such a pool is not reported
 * as frozen. This is only for reports: `isFrozen` decides what commands do.
 */
export function haveAllLeft({ workers }: Pool): boolean {
  if (workers.some(isLive)) return false
  const lastMs = Math.max(...workers.filter(isInMap).map(({ goneMs }) => goneMs))
  return workers.every((one) => hasLeft(one) || (!isInMap(one) && one.goneMs < lastMs))
}
