/**
 * Distinguishes a scale-down from a tenant that crashes its workers. Both end workers by disposal (`await using`),
 * which cannot see whether its block threw.
 *
 * Invariant: while its tombstones last, one tenant ends at most k + r of the workers that were in the map at any one
 * time (k in an isolated pool), because workers that enter later only push others out of its reach. More disposals of
 * such workers are a scale-down or a rollout. The tombstones themselves are the count, so it forgets a worker that
 * returns, and starts from zero once they are dropped.
 */
import type { State } from '../state.js'
import { type Pool, reachOf } from './pool.js'
import { mayBeOrderly, type Worker } from './worker.js'

/** Call after a disposal. If one tenant cannot explain the disposals so far, they count as calls of leave(). */
export function detectScaleDown(state: State, pool: Pool): void {
  if (!state.pools.tracksExits) return
  const disposed = pool.workers.filter(mayBeOrderly)
  const reach = pool.spec.class === 'isolated' ? pool.spec.shardSize : reachOf(pool)
  if (!disposed.some(({ goneMs }) => countInMapBefore(disposed, goneMs) > reach)) return
  for (const worker of disposed) {
    worker.disposed = false
    state.pools.workers.touch(worker)
  }
}

/** How many of these former workers were in the map just before `timeMs`. */
const countInMapBefore = (workers: readonly Worker[], timeMs: number): number =>
  workers.filter(({ sinceMs, goneMs }) => sinceMs < timeMs && timeMs <= goneMs).length
