/**
 * Which workers a tenant has, computed here from one map, as the cluster would compute it. What was computed is kept for as long as nothing that it
 * rests on has changed; nothing depends on that.
 */

import {
  type Card,
  checkBoolean,
  checkInteger,
  checkName,
  checkTenant,
  Deck,
  LIMITS,
  lookbackOf,
  NO_HISTORY,
  type PoolHistory,
  type PoolMap,
  type PoolWorker,
  REMOVED,
  targetsOf,
  WORKER,
  type WorkerState,
} from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { checked } from '../errors.js'
import type { PoolShard, ShardOptions, ShardWorker } from './types.js'

const TENANTS_MAX = 10_000
/** Other layers and sizes than the pool's own for which decks are kept. */
const DECKS_MAX = 16

/** As much of a cache as is used. Its library's own types are no part of the client's, and would need those of Node. */
interface Lru {
  get(key: string): PoolShard | undefined
  set(key: string, shard: PoolShard): unknown
  clear(): void
}

/** Shards that were computed. Outlives the maps that they were computed from, since it takes longer to make than to empty. */
export class ShardCache {
  /** By tenant. */
  readonly plain: Lru = new LRUCache<string, PoolShard>({ max: TENANTS_MAX })
  /** By layer, size, whether it is a lookback, and tenant. */
  readonly others: Lru = new LRUCache<string, PoolShard>({ max: TENANTS_MAX })

  clear(): void {
    this.plain.clear()
    this.others.clear()
  }
}

/** A worker of the map, updated by the states. */
type Row = Omit<PoolWorker, 'state' | 'sinceMs'> & { state: WorkerState; sinceMs: number }

/** Whether a worker in this published state is in shards. */
export const isServing = (state: WorkerState): boolean => state === WORKER.up || state === WORKER.down

export class ShardTable {
  readonly map: PoolMap
  readonly #rows: readonly Row[]
  readonly #indexes: ReadonlyMap<string, number>
  /** The rows that are not REMOVED. Decks return indexes into this. */
  #cards: readonly Row[] = []
  /** What callers are shown of each card. */
  #workers: readonly ShardWorker[] = []
  /** Not forgotten. */
  #servingCount = 0
  #stale = true
  readonly #cache: ShardCache
  /** For the pool's own size and no layer. Built on first use. */
  #deck: Deck | null = null
  readonly #decks = new LRUCache<string, Deck>({ max: DECKS_MAX })
  /** The map's history, and what the states have shown since. */
  #history: PoolHistory
  /** The next cluster time at which a change leaves the lookback window. */
  #lookbackChangeMs = 0

  /** The cache is its own for as long as it is in use. */
  constructor(map: PoolMap, cache = new ShardCache()) {
    this.map = map
    this.#cache = cache
    this.#history = map.history ?? NO_HISTORY
    this.#rows = map.workers.map((worker) => ({ ...worker }))
    this.#indexes = new Map(map.workers.map(({ id }, i) => [id, i]))
    this.#refresh()
  }

  /** By the indexes of the map. Whether any of them is another one than before. */
  setStates(stateAt: (index: number) => WorkerState, clusterMs: number = this.map.clusterMs): boolean {
    let changed = false
    for (const [i, row] of this.#rows.entries()) {
      const state = stateAt(i)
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

  /** A worker is back, so spares may have been in use until now. The server records the same, but the next map comes later. */
  #recordSpares(untilMs: number): void {
    const value = Math.max(this.#history.spares.value, this.map.spec.replacementsMax)
    this.#history = { ...this.#history, spares: { value, untilMs: Math.max(untilMs, this.#history.spares.untilMs) } }
    this.#lookbackChangeMs = 0
  }

  stateOf(id: string): WorkerState | null {
    const at = this.#indexes.get(id)
    return at === undefined ? null : this.#rows[at]!.state
  }

  /** Whether it is there, and in shards. */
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

  /** Those of these ids, as shardOf shows them: without who is gone for good. '' is nobody. */
  shardOfIds(ids: readonly string[], stale: boolean): PoolShard {
    const workers = ids.flatMap((id): ShardWorker[] => {
      const at = this.#indexes.get(id)
      if (at === undefined) return id === '' ? [] : [{ id, zone: '', state: 'up' }]
      const row = this.#rows[at]!
      return isServing(row.state) ? [toShardWorker(row)] : []
    })
    return this.#shard(upFirst(workers), { short: workers.length < ids.length, uneven: false }, stale)
  }

  #plain(tenant: string): PoolShard {
    checked(() => checkTenant(tenant))
    this.#deck ??= this.#newDeck('', this.map.spec.shardSize)
    const shard = this.#deal(this.#deck, tenant, this.map.spec.shardSize)
    this.#cache.plain.set(tenant, shard)
    return shard
  }

  #withOptions(tenant: string, options: ShardOptions, clusterMs: number) {
    const { layer = '', size = this.map.spec.shardSize, lookback = false } = options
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
      : this.#deal(this.#deckFor(layer, size), tenant, size)
    this.#cache.others.set(key, shard)
    return shard
  }

  #deal(deck: Deck, tenant: string, size: number): PoolShard {
    const dealt = deck.shardOf(tenant)
    const targets = targetsOf(dealt, this.#cards, size + this.map.spec.replacementsMax, this.#servingCount)
    return this.#shard(upFirst(targets.map((at) => this.#workers[at]!)), dealt)
  }

  #lookback(tenant: string, layer: string, size: number | undefined, clusterMs: number): PoolShard {
    // Removed workers may still hold a tenant's data, and are not in the history until the next map.
    const workers = this.#rows.map((row) => (row.state === REMOVED ? { ...row, state: WORKER.forgotten } : row))
    const found = lookbackOf({ ...this.map, clusterMs, workers, history: this.#history }, tenant, layer, size)
    const short = found.filter(({ state }) => state !== WORKER.forgotten).length < (size ?? this.map.spec.shardSize)
    return this.#shard(upFirst(found.map(toShardWorker)), { short, uneven: false })
  }

  #nextLookbackChangeMs(clusterMs: number): number {
    const { shardSize, spares, departures } = this.#history
    const changes = [
      ...this.#rows.map(({ sinceMs }) => sinceMs),
      ...[shardSize, spares, ...departures].map(({ untilMs }) => untilMs),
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

  #deckFor(layer: string, size: number): Deck {
    const key = `${layer} ${size}`
    let deck = this.#decks.get(key)
    if (deck === undefined) {
      deck = this.#newDeck(layer, size)
      this.#decks.set(key, deck)
    }
    return deck
  }

  #newDeck(layer: string, size: number): Deck {
    return new Deck(this.#cards, size, this.map.spec.replacementsMax, layer)
  }

  /** Recomputes or drops everything that is derived from the states. */
  #refresh(): void {
    this.#cards = this.#rows.filter(({ state }) => state !== REMOVED)
    this.#workers = this.#cards.map(toShardWorker)
    this.#servingCount = this.#cards.filter(({ state }) => isServing(state)).length
    this.#deck = null
    this.#decks.clear()
    this.#cache.clear()
  }
}

const toShardWorker = ({ id, zone, state }: Card): ShardWorker => ({
  id,
  zone,
  state: state === WORKER.up ? 'up' : 'down',
})
const isUp = ({ state }: ShardWorker): boolean => state === 'up'
const upFirst = (workers: readonly ShardWorker[]): readonly ShardWorker[] =>
  workers.every(isUp) ? workers : [...workers.filter(isUp), ...workers.filter((worker) => !isUp(worker))]
