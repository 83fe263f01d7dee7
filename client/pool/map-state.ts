/**
 * The map of one pool as this process holds it, and which frames may take its place. Pure: knows no connection and no clock.
 *
 * It never goes back to an earlier version of its cluster's, never to an empty map, and is never dropped: without the cluster everything is sent where
 * it was sent before.
 */

import { type PublishedMap, type PublishedStates, WORKER } from '@leasehold/protocol'
import { isServing, ShardCache, ShardTable } from './shard-table.js'

/** Cluster time comes every second. Where it has stood still for so long, nobody vouches for the map. */
export const STALE_MS = 5_000

export interface CurrentMap {
  /** Whose map it is. */
  readonly clusterId: string
  readonly digest: string
  readonly table: ShardTable
}

export class PoolMapState {
  #current: CurrentMap | null = null
  readonly #cache = new ShardCache()
  /** Of the last states; -1: there were none. */
  #clusterMs = -1
  /** When cluster time last moved on, on the monotonic clock. */
  #confirmedMs = Number.NEGATIVE_INFINITY

  get current(): CurrentMap | null {
    return this.#current
  }
  /** It is known who of its workers is there: so it can be relied on. */
  get complete(): boolean {
    return this.#clusterMs >= 0
  }
  /** The latest that is known. */
  get clusterMs(): number {
    return Math.max(this.#clusterMs, this.#current?.table.map.clusterMs ?? 0)
  }
  /** On the monotonic clock, if no more is heard. */
  get staleFromMs(): number {
    return this.#confirmedMs + STALE_MS
  }

  /** Why it was not taken, or null. Another cluster's is taken whatever its version: nothing of one means anything in another. */
  applyMap({ map, digest }: PublishedMap, clusterId: string): 'empty' | 'older' | 'same' | null {
    const current = this.#current
    if (map.workers.length === 0) return 'empty'
    if (current?.clusterId === clusterId) {
      const { epoch, version } = current.table.map
      if (map.epoch < epoch || (map.epoch === epoch && map.version < version)) return 'older'
      if (current.digest === digest) return 'same'
    }
    const table = new ShardTable(map, this.#cache)
    // States follow at once; until then nobody comes back to life.
    table.setStates((i) => current?.table.stateOf(map.workers[i]!.id) ?? WORKER.up)
    if (current?.clusterId !== clusterId) {
      this.#clusterMs = -1
      this.#confirmedMs = Number.NEGATIVE_INFINITY
    }
    this.#current = { clusterId, digest, table }
    return null
  }

  /** Whether any worker is in another state than before. States of another map, older ones, and those that leave nobody, are left alone. */
  applyStates(states: PublishedStates, nowMs: number): boolean {
    const current = this.#current
    if (current?.digest !== states.digest || states.clusterMs <= this.#clusterMs) return false
    this.#clusterMs = states.clusterMs
    this.#confirmedMs = nowMs
    const anyServing = current.table.map.workers.some((_, i) => isServing(states.stateAt(i)))
    return anyServing && current.table.setStates(states.stateAt, states.clusterMs)
  }
}
