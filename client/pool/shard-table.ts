/**
 * Computes tenants' shards from one map, with the same algorithm as the cluster. Results are cached until an input
 * changes. Correctness does not depend on the cache.
 */

import {
  type Card,
  checkBoolean,
  checkInteger,
  checkName,
  checkTenant,
  LIMITS,
  lookbackOf,
  NO_HISTORY,
  type PoolHistory,
  type PoolMap,
  type PoolWorker,
  REMOVED,
  Sharder,
  shardSizeOf,
  targetsOf,
  WORKER,
  type WorkerState,
} from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { checked } from '../errors.js'
import type { PoolShard, ShardOptions, ShardWorker } from './types.js'

const TENANTS_MAX = 10_000
/** The number of sharders cached for layers and sizes other than the pool's own. */
const SHARDERS_MAX = LIMITS.shardSizeMax

/** The part of `LRUCache` in use. Its own type would make the client's declarations depend on Node's. */
interface Lru {
  get(key: string): PoolShard | undefined
  set(key: string, shard: PoolShard): unknown
  clear(): void
}

/** Computed shards. Reused from one map to the next, because clearing it is cheaper than allocating it. */
export class ShardCache {
  /** Shards requested without options, by tenant. */
  readonly plain: Lru = new LRUCache<string, PoolShard>({ max: TENANTS_MAX })
  /** Shards requested with options, by layer, size, lookback and tenant. */
  readonly others: Lru = new LRUCache<string, PoolShard>({ max: TENANTS_MAX })

  clear(): void {
    this.plain.clear()
    this.others.clear()
  }
}

/** A worker in the map, updated by state frames. */
type Row = Omit<PoolWorker, 'state' | 'sinceMs' | 'cordoned'> & {
  state: WorkerState
  sinceMs: number
  cordoned: boolean
}

/** Whether a worker in this state is included in shards. */
export const isServing = (state: WorkerState): boolean => state === WORKER.up || state === WORKER.down

export class ShardTable {
  readonly map: PoolMap
  readonly #rows: readonly Row[]
  readonly #indexes: ReadonlyMap<string, number>
  /** The rows that are not REMOVED. Sharders return indexes into this. */
  #cards: readonly Row[] = []
  /** The public form of each card. */
  #workers: readonly ShardWorker[] = []
  /** The number of workers that are up or down, as opposed to forgotten. */
  #servingCount = 0
  #stale = true
  readonly #cache: ShardCache
  /** For the pool's own size and no layer. Built on first use. */
  #sharder: Sharder | null = null
  readonly #sharders = new LRUCache<string, Sharder>({ max: SHARDERS_MAX })
  /** The map's history, plus what state frames have shown since. */
  #history: PoolHistory
  /** The next cluster time at which a change leaves the lookback window. */
  #lookbackChangeMs = 0

  /** Takes exclusive use of `cache` until another table replaces this one. */
  constructor(map: PoolMap, cache = new ShardCache()) {
    this.map = map
    this.#cache = cache
    this.#history = map.history ?? NO_HISTORY
    this.#rows = map.workers.map((worker) => ({ ...worker, cordoned: worker.cordoned === true }))
    this.#indexes = new Map(map.workers.map(({ id }, i) => [id, i]))
    this.#refresh()
  }

  /** Applies worker states, indexed as in the map. Returns whether any changed. */
  setStates(
    stateAt: (index: number) => WorkerState,
    clusterMs: number = this.map.clusterMs,
    isCordoned: (index: number) => boolean = () => false,
  ): boolean {
    let changed = false
    for (const [i, row] of this.#rows.entries()) {
      const state = stateAt(i)
      const cordoned = isCordoned(i)
      changed ||= row.cordoned !== cordoned
      row.cordoned = cordoned
      if (row.state === state) continue
      if (state === WORKER.up) this.#recordSpares(clusterMs)
      if (row.state === REMOVED) this.#recordReturn(row, clusterMs)
      row.state = state
      changed = true
    }
    if (changed) this.#refresh()
    return changed
  }

  /** Other workers took its position while it was removed, so lookback must treat it as a newcomer. */
  #recordReturn(row: Row, clusterMs: number): void {
    row.sinceMs = Math.max(row.sinceMs, clusterMs)
    this.#lookbackChangeMs = 0
  }

  /**
   * A worker is back, so spares may have been in use until now. The server records that too, but only in the next map.
   */
  #recordSpares(untilMs: number): void {
    const value = Math.max(this.#history.spares.value, this.map.spec.replacementsMax)
    this.#history = { ...this.#history, spares: { value, untilMs: Math.max(untilMs, this.#history.spares.untilMs) } }
    this.#lookbackChangeMs = 0
  }

  stateOf(id: string): WorkerState | null {
    const at = this.#indexes.get(id)
    return at === undefined ? null : this.#rows[at]!.state
  }

  isCordoned(id: string): boolean {
    const at = this.#indexes.get(id)
    return at !== undefined && this.#rows[at]!.cordoned
  }

  /** Whether the worker is in the map and included in shards. */
  has(id: string): boolean {
    const state = this.stateOf(id)
    return state !== null && isServing(state)
  }

  /** Throws LeaseholdError INVALID_ARGUMENT. */
  shardOf(tenant: string, options: ShardOptions | undefined, stale: boolean, clusterMs: number): PoolShard {
    if (stale !== this.#stale) {
      this.#stale = stale
      this.#cache.clear()
    }
    if (options !== undefined) return this.#withOptions(tenant, options, clusterMs)
    return this.#cache.plain.get(tenant) ?? this.#plain(tenant)
  }

  /** Builds a shard from worker ids, without vacant places ('') and workers that have left. */
  shardOfIds(ids: readonly string[], stale: boolean): PoolShard {
    // A worker that is newer than the map cannot be reached if its address is in its meta.
    const state = this.map.spec.metaBytesMax > 0 ? 'down' : 'up'
    const workers = ids.flatMap((id): ShardWorker[] => {
      const at = this.#indexes.get(id)
      if (at === undefined) return id === '' ? [] : [{ id, zone: '', state, meta: null }]
      const row = this.#rows[at]!
      return isServing(row.state) ? [toShardWorker(row)] : []
    })
    return this.#shard(upFirst(workers), { short: workers.length < ids.length, uneven: false }, stale)
  }

  #plain(tenant: string): PoolShard {
    checked(() => checkTenant(tenant))
    const size = shardSizeOf(this.map, tenant)
    this.#sharder ??= this.#newSharder('', this.map.spec.shardSize)
    const shard = this.#deal(
      size === this.map.spec.shardSize ? this.#sharder : this.#sharderFor('', size),
      tenant,
      size,
    )
    this.#cache.plain.set(tenant, shard)
    return shard
  }

  #withOptions(tenant: string, options: ShardOptions, clusterMs: number) {
    const { layer = '', size = shardSizeOf(this.map, tenant), lookback = false } = options
    if (clusterMs >= this.#lookbackChangeMs) {
      this.#cache.others.clear()
      this.#lookbackChangeMs = this.#nextLookbackChangeMs(clusterMs)
    }
    const key = `${layer} ${options.size} ${lookback} ${tenant}`
    const cached = this.#cache.others.get(key)
    if (cached !== undefined) return cached
    checked(() => {
      checkTenant(tenant)
      checkInteger(size, 'size', 1, LIMITS.shardSizeMax)
      if (layer !== '') checkName(layer, 'layer')
      checkBoolean(lookback, 'lookback')
    })
    const shard = lookback
      ? this.#lookback(tenant, layer, options.size, clusterMs)
      : this.#deal(this.#sharderFor(layer, size), tenant, size)
    this.#cache.others.set(key, shard)
    return shard
  }

  #deal(sharder: Sharder, tenant: string, size: number): PoolShard {
    const dealt = sharder.shardOf(tenant)
    const targets = targetsOf(dealt, this.#cards, size + this.map.spec.replacementsMax, this.#servingCount)
    return this.#shard(upFirst(targets.map((at) => this.#workers[at]!)), dealt)
  }

  #lookback(tenant: string, layer: string, size: number | undefined, clusterMs: number): PoolShard {
    // Removed workers may still hold a tenant's data, and are not in the history until the next map.
    const workers = this.#rows.map((row) => (row.state === REMOVED ? { ...row, state: WORKER.forgotten } : row))
    const found = lookbackOf({ ...this.map, clusterMs, workers, history: this.#history }, tenant, layer, size)
    const short =
      found.filter(({ state }) => state !== WORKER.forgotten).length < (size ?? shardSizeOf(this.map, tenant))
    return this.#shard(upFirst(found.map(toShardWorker)), { short, uneven: false })
  }

  #nextLookbackChangeMs(clusterMs: number): number {
    const { shardSize, spares, departures } = this.#history
    const earlierSizes = [...(this.map.sizes?.values() ?? [])].map(({ earlier }) => earlier)
    const changes = [
      ...this.#rows.map(({ sinceMs }) => sinceMs),
      ...[shardSize, spares, ...departures, ...earlierSizes].map(({ untilMs }) => untilMs),
    ]
    const ends = changes.map((ms) => Math.ceil(ms / 1_000) * 1_000 + this.map.spec.lookbackMs)
    return Math.min(...ends.filter((ms) => ms > clusterMs), Number.MAX_SAFE_INTEGER)
  }

  #shard(
    workers: readonly ShardWorker[],
    { short, uneven }: Pick<PoolShard, 'short' | 'uneven'>,
    stale = this.#stale,
  ): PoolShard {
    return { workers, version: this.map.version, short, uneven, stale }
  }

  #sharderFor(layer: string, size: number): Sharder {
    const key = `${layer} ${size}`
    let sharder = this.#sharders.get(key)
    if (sharder === undefined) {
      sharder = this.#newSharder(layer, size)
      this.#sharders.set(key, sharder)
    }
    return sharder
  }

  #newSharder(layer: string, size: number): Sharder {
    return new Sharder(this.#cards, size, this.map.spec.replacementsMax, layer)
  }

  /** Recomputes or drops everything that is derived from the states. */
  #refresh(): void {
    this.#cards = this.#rows.filter(({ state }) => state !== REMOVED)
    this.#workers = this.#cards.map(toShardWorker)
    this.#servingCount = this.#cards.filter(({ state }) => isServing(state)).length
    this.#sharder = null
    this.#sharders.clear()
    this.#cache.clear()
  }
}

function toShardWorker({ id, zone, state, cordoned, meta }: Card): ShardWorker {
  return { id, zone, state: cordoned ? 'cordoned' : state === WORKER.up ? 'up' : 'down', meta: meta ?? null }
}

/** A worker that is down may only be cut off from the cluster, whereas a cordon is deliberate. */
const RANKS = { up: 0, down: 1, cordoned: 2 } as const
const upFirst = (workers: readonly ShardWorker[]): readonly ShardWorker[] =>
  workers.every(({ state }) => state === 'up') ? workers : workers.toSorted((a, b) => RANKS[a.state] - RANKS[b.state])
