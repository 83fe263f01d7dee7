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

export interface Held {
  /** Whose map it is. */
  readonly clusterId: string
  readonly digest: string
  readonly table: ShardTable
}

export class PoolMapState {
  #held: Held | null = null
  readonly #cache = new ShardCache()
  /** Of the last states; -1: there were none. */
  #clusterMs = -1
  /** When cluster time last moved on, on the monotonic clock. */
  #confirmedMs = Number.NEGATIVE_INFINITY

  get held(): Held | null {
    return this.#held
  }
  /** It is known who of its workers is there: so it can be relied on. */
  get complete(): boolean {
    return this.#clusterMs >= 0
  }
  /** The latest that is known. */
  get clusterMs(): number {
    return Math.max(this.#clusterMs, this.#held?.table.map.clusterMs ?? 0)
  }
  /** On the monotonic clock, if no more is heard. */
  get staleFromMs(): number {
    return this.#confirmedMs + STALE_MS
  }

  /** Why it was not taken, or null. Another cluster's is taken whatever its version: nothing of one means anything in another. */
  takeMap({ map, digest }: PublishedMap, clusterId: string): 'empty' | 'older' | 'same' | null {
    const held = this.#held
    if (map.workers.length === 0) return 'empty'
    if (held?.clusterId === clusterId) {
      const { epoch, version } = held.table.map
      if (map.epoch < epoch || (map.epoch === epoch && map.version < version)) return 'older'
      if (held.digest === digest) return 'same'
    }
    const table = new ShardTable(map, this.#cache)
    // States follow at once; until then nobody comes back to life.
    table.setStates((i) => held?.table.stateOf(map.workers[i]!.id) ?? WORKER.up)
    if (held?.clusterId !== clusterId) {
      this.#clusterMs = -1
      this.#confirmedMs = Number.NEGATIVE_INFINITY
    }
    this.#held = { clusterId, digest, table }
    return null
  }

  /** Whether any worker is in another state than before. States of another map, older ones, and those that leave nobody, are left alone. */
  takeStates(states: PublishedStates, nowMs: number): boolean {
    const held = this.#held
    if (held?.digest !== states.digest || states.clusterMs <= this.#clusterMs) return false
    this.#clusterMs = states.clusterMs
    this.#confirmedMs = nowMs
    const anybody = held.table.map.workers.some((_, i) => isServing(states.stateAt(i)))
    return anybody && held.table.setStates(states.stateAt, states.clusterMs)
  }
}
