/** The public handle for a pool: shard lookups for routers, and `join` for workers. */

import { LIMITS, type PoolSpec } from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { LeaseholdError } from '../errors.js'
import type { Grant } from '../lease/grant.js'
import { parseCallOptions } from '../rpc/call-options.js'
import type { WaitOptions } from '../types.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type IsolatedShard, IsolatedShardCache, type IsolatedShardCacheDeps } from './isolated-shard-cache.js'
import type { PoolListener, PoolMapMirror } from './map-mirror.js'
import type { JoinOptions, PoolShard, ShardOptions } from './types.js'
import { type JoinedGrants, joinPool, type PoolWorker, type PoolWorkerDeps } from './worker.js'

const SHARD_OPTIONS: KnownOptions<ShardOptions> = { layer: true, size: true, lookback: true }

export type PoolDeps = PoolWorkerDeps & IsolatedShardCacheDeps

/**
 * A pool of workers, as returned by `client.pool()`. Each tenant has a shard: a small subset of the workers. Shards are
 * computed locally from a map that members push periodically, so routing continues while the cluster is unreachable.
 */
export class Pool {
  readonly #mirror: PoolMapMirror
  readonly #deps: () => PoolDeps
  readonly #isolated: IsolatedShardCache
  readonly #joined: JoinedGrants = new LRUCache<string, Grant>({ max: LIMITS.poolWorkersMax })

  /** Internal. Use `client.pool()`. */
  constructor(mirror: PoolMapMirror, deps: () => PoolDeps) {
    this.#mirror = mirror
    this.#deps = deps
    this.#isolated = new IsolatedShardCache(mirror.name, deps)
  }

  /** The name of the pool. */
  get name(): string {
    return this.#mirror.name
  }
  /** The number of tenants whose isolated shards are cached. */
  get size(): number {
    return this.#isolated.size
  }
  /** The version of the local map, or 0 before there is one. Never decreases during the life of a pool. */
  get version(): number {
    return this.#mirror.current?.table.map.version ?? 0
  }
  /** The pool's specification according to the local map, or null before there is one. */
  get spec(): PoolSpec | null {
    return this.#mirror.current?.table.map.spec ?? null
  }
  /** Whether the cluster has not confirmed the map for 5 s. A stale map stays in use. */
  get stale(): boolean {
    return this.#mirror.stale
  }

  /**
   * Resolves once there is a map. One loaded from the pool's `file` counts.
   *
   * @throws {@link LeaseholdError} `POOL_NOT_FOUND` if the pool does not exist, or `UNREACHABLE` if no map arrives in
   * time, because no member replies or the pool has no workers yet.
   */
  async ready(options: WaitOptions = {}): Promise<void> {
    await this.#mirror.ready(parseCallOptions(this.#deps(), 'ready', options))
  }

  /**
   * Computes a tenant's shard from the local map. Does no I/O.
   *
   * @param tenant - A string of up to 255 bytes.
   * @throws {@link LeaseholdError} `UNREACHABLE` before there is a map (see {@link Pool.ready}), or `POOL_CONFLICT` for
   * an isolated pool (see {@link Pool.find}).
   * @example
   * ```ts
   * await pool.ready()
   * for (const { id, state } of pool.shardOf('tenant-7').workers) console.log(id, state)
   * ```
   */
  shardOf(tenant: string, options?: ShardOptions): PoolShard {
    if (options !== undefined) checkOptionNames(this.#deps(), 'shardOf', options, SHARD_OPTIONS)
    const { current } = this.#mirror
    this.#mirror.subscribe()
    if (current === null) throw notReadyError(this.name)
    if (current.table.map.spec.class === 'isolated') throw isolatedClassError(this.name)
    return current.table.shardOf(tenant, options, this.#mirror.stale, this.#mirror.clusterMs)
  }

  /**
   * Returns a tenant's shard in a pool of either class, waiting for the map if necessary. An isolated shard is looked
   * up once and cached. It is refreshed in the background after a minute, and stays in use for up to a day while the
   * cluster is unreachable.
   *
   * @returns The shard, or null if the pool is isolated and the tenant has none.
   * @throws {@link LeaseholdError} `POOL_NOT_FOUND` or `UNREACHABLE`, as {@link Pool.ready} does.
   * @example
   * ```ts
   * const shard = (await pool.find('tenant-7')) ?? (await pool.assign('tenant-7'))
   * ```
   */
  async find(tenant: string, options: WaitOptions = {}): Promise<PoolShard | null> {
    const callOptions = parseCallOptions(this.#deps(), 'find', options)
    await this.#mirror.ready(callOptions)
    if (this.spec!.class === 'stateless') return this.shardOf(tenant)
    const shard = await this.#isolated.find(tenant, callOptions, this.#mirror.current!)
    return shard === null ? null : this.#resolve(shard)
  }

  /**
   * In an isolated pool, gives the tenant a shard that shares at most `overlapMax` workers with any other. A tenant
   * that already has a shard keeps it.
   *
   * @throws {@link LeaseholdError} `POOL_FULL` if no such set of workers is left, `POOL_CONFLICT` if the pool is not
   * isolated, or `POOL_NOT_FOUND`.
   */
  async assign(tenant: string, options: WaitOptions = {}): Promise<PoolShard> {
    const callOptions = parseCallOptions(this.#deps(), 'assign', options)
    const shard = await this.#isolated.assign(tenant, callOptions)
    await this.#mirror.ready(callOptions)
    return this.#resolve(shard)
  }

  /**
   * In an isolated pool, frees the tenant's shard for others.
   *
   * @returns False if the tenant had no shard.
   */
  async free(tenant: string, options: WaitOptions = {}): Promise<boolean> {
    return this.#isolated.free(tenant, parseCallOptions(this.#deps(), 'free', options))
  }

  /**
   * Calls `listener` when the map or a worker's state changes, and when the map becomes stale or fresh again.
   *
   * @returns A function that removes the listener.
   * @example
   * ```ts
   * const stop = pool.onChange((change) => console.log(change, pool.version))
   * ```
   */
  onChange(listener: PoolListener): () => void {
    return this.#mirror.listen(listener)
  }

  /**
   * Joins the pool as the worker `id`. The worker stays up only as long as it calls {@link PoolWorker.checkIn}.
   *
   * @throws {@link LeaseHeldError} `LEASE_HELD` if another process still has the id when `wait` has passed.
   * @throws {@link LeaseholdError} `LIMIT_REACHED` if the pool has no room for another worker, or `POOL_NOT_FOUND`.
   * @example
   * ```ts
   * const worker = await pool.join('renderer-3', { zone: 'eu-1a', ttl: '10s' })
   * for (let job = 0; job < 100; job++) {
   *   worker.checkIn()
   *   await doWork()
   * }
   * await worker.leave()
   * ```
   */
  async join(id: string, options: JoinOptions = {}): Promise<PoolWorker> {
    return joinPool(this.#deps(), this.name, id, options, this.#joined)
  }

  #resolve({ ids }: IsolatedShard): PoolShard {
    return this.#mirror.current!.table.shardOfIds(ids, this.#mirror.stale)
  }
}

const notReadyError = (name: string) =>
  new LeaseholdError('UNREACHABLE', `pool ${name} has no map yet: await ready() first`, { executed: 'no' })

const isolatedClassError = (name: string) =>
  new LeaseholdError('POOL_CONFLICT', `pool ${name} is isolated: use await find(tenant)`, {
    executed: 'no',
  })
