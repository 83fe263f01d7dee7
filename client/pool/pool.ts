/**
 * A pool in the hands of whoever sends work to its workers, or is one of them. Where a tenant's requests go is computed here, from a map that members
 * send at their own pace: without I/O, and while the cluster is away as well.
 */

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

export class Pool {
  readonly #mirror: PoolMapMirror
  readonly #deps: () => PoolDeps
  readonly #isolated: IsolatedShardCache
  readonly #joined: JoinedGrants = new LRUCache<string, Grant>({ max: LIMITS.poolWorkersMax })

  /** Made by Client.pool(). */
  constructor(mirror: PoolMapMirror, deps: () => PoolDeps) {
    this.#mirror = mirror
    this.#deps = deps
    this.#isolated = new IsolatedShardCache(mirror.name, deps)
  }

  get name(): string {
    return this.#mirror.name
  }
  /** Tenants whose shards are remembered, since the cluster keeps them. */
  get size(): number {
    return this.#isolated.size
  }
  /** Of the map that is here; 0 before there is one. Never goes back while the pool lives. */
  get version(): number {
    return this.#mirror.current?.table.map.version ?? 0
  }
  /** What the pool is made of, as the map says; null before there is one. */
  get spec(): PoolSpec | null {
    return this.#mirror.current?.table.map.spec ?? null
  }
  /** The cluster has not vouched for the map for 5 s. It is used on. */
  get stale(): boolean {
    return this.#mirror.stale
  }

  /**
   * Resolves once there is a map; one out of the pool's file will do. Throws POOL_NOT_FOUND, and UNREACHABLE where none comes in time: no member answers,
   * or the pool has no workers yet.
   */
  async ready(options: WaitOptions = {}): Promise<void> {
    await this.#mirror.ready(parseCallOptions(this.#deps(), 'ready', options))
  }

  /**
   * The workers for this tenant, a text of up to 255 bytes. No I/O. Throws UNREACHABLE before there is a map (see ready), and POOL_CONFLICT for a pool of the
   * isolated class, whose shards the cluster keeps (see find).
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
   * The workers for this tenant, in pools of both classes; null where it has no shard in an isolated one. A shard that was looked up is used for a minute
   * without asking, and on while the cluster is away.
   */
  async find(tenant: string, options: WaitOptions = {}): Promise<PoolShard | null> {
    const callOptions = parseCallOptions(this.#deps(), 'find', options)
    await this.#mirror.ready(callOptions)
    if (this.spec!.class === 'stateless') return this.shardOf(tenant)
    const shard = await this.#isolated.find(tenant, callOptions, this.#mirror.current!)
    return shard === null ? null : this.#resolve(shard)
  }

  /**
   * Of the isolated class: gives the tenant a shard that shares at most `overlapMax` workers with any other; one that has one keeps it. Throws POOL_FULL
   * where no such set of workers is left.
   */
  async assign(tenant: string, options: WaitOptions = {}): Promise<PoolShard> {
    const callOptions = parseCallOptions(this.#deps(), 'assign', options)
    const shard = await this.#isolated.assign(tenant, callOptions)
    await this.#mirror.ready(callOptions)
    return this.#resolve(shard)
  }

  /** Of the isolated class: its workers may be others' from now on. False where the tenant had no shard. */
  async free(tenant: string, options: WaitOptions = {}): Promise<boolean> {
    return this.#isolated.free(tenant, parseCallOptions(this.#deps(), 'free', options))
  }

  /** Calls the listener when the map or the state of a worker changes, and when the cluster goes away or comes back. Returns how to stop. */
  onChange(listener: PoolListener): () => void {
    return this.#mirror.listen(listener)
  }

  /**
   * This process works for the pool under this id, for as long as it checks in. Throws LeaseHeldError where another process has the id, and LIMIT_REACHED
   * where the pool has no room for more.
   */
  async join(id: string, options: JoinOptions = {}): Promise<PoolWorker> {
    return joinPool(this.#deps(), this.name, id, options, this.#joined)
  }

  #resolve({ ids }: IsolatedShard): PoolShard {
    return this.#mirror.current!.table.shardOfIds(ids, this.#mirror.stale)
  }
}

const notReadyError = (name: string) =>
  new LeaseholdError('UNREACHABLE', `there is no map of ${name} yet: await ready() first`, { executed: 'no' })

const isolatedClassError = (name: string) =>
  new LeaseholdError('POOL_CONFLICT', `the cluster keeps the shards of ${name}: use await find(tenant)`, {
    executed: 'no',
  })
