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

/** Gives places to workers that enter together. Nothing else may vacate or take a place meanwhile. */
export class PlaceAllocator {
  readonly #state: State
  readonly #pool: Pool
  /** Both are read from the pool on first use. */
  #vacant: Worker[] | null = null
  #taken: ReadonlySet<number> | null = null
  #lowestUnused = 0

  constructor(state: State, pool: Pool) {
    this.#state = state
    this.#pool = pool
  }

  /**
   * Takes the place that has been vacant longest, in the newcomer's zone if possible, or else the lowest unused one.
   * Format 3 never drops a place, so there the lowest unused one is the highest plus one, as its logs require.
   */
  placeFor(newcomer: Worker): number {
    this.#vacant ??= vacancies(this.#pool)
    const inZone = this.#vacant.findIndex(({ zone }) => zone === newcomer.zone)
    const [former] = this.#vacant.splice(Math.max(0, inZone), 1)
    if (former !== undefined) {
      this.#state.pools.removeWorker(this.#pool, former)
      return former.place
    }
    this.#taken ??= new Set(this.#pool.workers.map(({ place }) => place))
    while (this.#taken.has(this.#lowestUnused)) this.#lowestUnused++
    return this.#lowestUnused++
  }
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
  const vacant = vacancies(pool)
  if (vacant.length === 0) return
  const idle = pool.workers
    .filter((one) => one.state === WORKER.up && !hasTenants(one))
    .sort((a, b) => b.sinceMs - a.sinceMs)
  for (const former of vacant) {
    if (hasTenants(former)) {
      const open = openToAllMs(state, pool, former) <= state.time.nowMs
      const qualifies = (one: Worker): boolean => open || isNewer(one, former)
      const first = idle.findIndex(qualifies)
      if (first < 0) continue
      const inZone = idle.findIndex((one) => one.zone === former.zone && qualifies(one))
      const next = idle.splice(inZone < 0 ? first : inZone, 1)[0]!
      next.place = former.place
      pools.workers.touch(next)
    }
    pools.removeWorker(pool, former)
  }
}
