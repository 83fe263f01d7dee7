/**
 * Assigns workers to the places (numbered positions) of an isolated pool. Shards refer to places, so a worker that
 * takes over a place serves all of its tenants.
 */
import { WORKER } from '@leasehold/protocol'
import type { State } from '../state.js'
import type { Pool } from './pool.js'
import { hasLeft, isNewer, isTombstone, type Worker } from './worker.js'

/** The tombstones of vacant places, oldest first. Each has a place, because a pool with workers cannot change class. */
const vacancies = ({ workers }: Pool): Worker[] =>
  workers.filter(isTombstone).sort((a, b) => a.goneMs - b.goneMs || a.place - b.place)

/**
 * Takes the place that has been vacant longest, in the newcomer's zone if possible, or else the lowest unused one.
 * Format 3 never drops a place, so there the lowest unused one is the highest plus one, as its logs require.
 */
export function placeFor(state: State, pool: Pool, newcomer: Worker): number {
  const vacant = vacancies(pool)
  const former = vacant.find(({ zone }) => zone === newcomer.zone) ?? vacant[0]
  if (former !== undefined) {
    state.pools.removeWorker(pool, former)
    return former.place
  }
  const taken = new Set(pool.workers.map(({ place }) => place))
  let place = 0
  while (taken.has(place)) place++
  return place
}

/**
 * From when any idle worker may fill this vacant place. Only an orderly exit allows that, and only after `forgetMs`, so
 * that a worker that restarts gets its tenants back.
 */
export const openToAllMs = (state: State, { spec }: Pool, former: Worker): number =>
  state.pools.tracksExits && hasLeft(former) ? former.goneMs + spec.forgetMs : Number.MAX_SAFE_INTEGER

/**
 * Drops the vacant places that no shard uses, and fills the others with workers that have no tenants because they
 * entered before their predecessor was gone. Until `openToAllMs`, only workers of a later generation qualify, newest
 * first, so that a tenant that crashes its workers is not handed one idle worker after another.
 */
export function fillVacancies(state: State, pool: Pool): void {
  const { pools } = state
  const hasTenants = ({ place }: Worker): boolean => pools.shards.isAssigned(pool.name, place)
  const idle = new Set(pool.workers.filter((one) => one.state === WORKER.up && !hasTenants(one)))
  for (const former of vacancies(pool)) {
    if (hasTenants(former)) {
      const open = openToAllMs(state, pool, former) <= state.time.nowMs
      const eligible = [...idle].filter((one) => open || isNewer(one, former)).sort((a, b) => b.sinceMs - a.sinceMs)
      const next = eligible.find(({ zone }) => zone === former.zone) ?? eligible[0]
      if (next === undefined) continue
      idle.delete(next)
      next.place = former.place
      pools.workers.touch(next)
    }
    pools.removeWorker(pool, former)
  }
}
