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
import { heedOptions, type Known } from '../util/unknown-options.js'
import { IsolatedShardCache, type IsolatedShardCacheDeps, type KeptShard } from './isolated-shard-cache.js'
import type { PoolListener, PoolMirror } from './map-mirror.js'
import type { JoinOptions, PoolShard, ShardOptions } from './types.js'
import { type JoinedGrants, joinPool, type PoolWorker, type PoolWorkerDeps } from './worker.js'

const SHARD_OPTIONS: Known<ShardOptions> = { layer: true, size: true, lookback: true }

export type PoolDeps = PoolWorkerDeps & IsolatedShardCacheDeps

export class Pool {
  readonly #mirror: PoolMirror
  readonly #deps: () => PoolDeps
  readonly #kept: IsolatedShardCache
  readonly #joined: JoinedGrants = new LRUCache<string, Grant>({ max: LIMITS.poolWorkersMax })

  /** Made by Client.pool(). */
  constructor(mirror: PoolMirror, deps: () => PoolDeps) {
    this.#mirror = mirror
    this.#deps = deps
    this.#kept = new IsolatedShardCache(mirror.name, deps)
  }

  get name(): string {
    return this.#mirror.name
  }
  /** Tenants whose shards are remembered, since the cluster keeps them. */
  get size(): number {
    return this.#kept.size
  }
  /** Of the map that is here; 0 before there is one. Never goes back while the pool lives. */
  get version(): number {
    return this.#mirror.held?.table.map.version ?? 0
  }
  /** What the pool is made of, as the map says; null before there is one. */
  get spec(): PoolSpec | null {
    return this.#mirror.held?.table.map.spec ?? null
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
    if (options !== undefined) heedOptions(this.#deps(), 'shardOf', options, SHARD_OPTIONS)
    const { held } = this.#mirror
    this.#mirror.begin()
    if (held === null) throw notReady(this.name)
    if (held.table.map.spec.class === 'isolated') throw isKept(this.name)
    return held.table.shardOf(tenant, options, this.#mirror.stale, this.#mirror.clusterMs)
  }

  /**
   * The workers for this tenant, in pools of both classes; null where it has no shard in an isolated one. A shard that was looked up is used for a minute
   * without asking, and on while the cluster is away.
   */
  async find(tenant: string, options: WaitOptions = {}): Promise<PoolShard | null> {
    const asked = parseCallOptions(this.#deps(), 'find', options)
    await this.#mirror.ready(asked)
    if (this.spec!.class === 'stateless') return this.shardOf(tenant)
    const shard = await this.#kept.find(tenant, asked, this.#mirror.held!)
    return shard === null ? null : this.#shown(shard)
  }

  /**
   * Of the isolated class: gives the tenant a shard that shares at most `overlapMax` workers with any other; one that has one keeps it. Throws POOL_FULL
   * where no such set of workers is left.
   */
  async assign(tenant: string, options: WaitOptions = {}): Promise<PoolShard> {
    const asked = parseCallOptions(this.#deps(), 'assign', options)
    const shard = await this.#kept.assign(tenant, asked)
    await this.#mirror.ready(asked)
    return this.#shown(shard)
  }

  /** Of the isolated class: its workers may be others' from now on. False where the tenant had no shard. */
  async free(tenant: string, options: WaitOptions = {}): Promise<boolean> {
    return this.#kept.free(tenant, parseCallOptions(this.#deps(), 'free', options))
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

  #shown({ ids }: KeptShard): PoolShard {
    return this.#mirror.held!.table.shardOfIds(ids, this.#mirror.stale)
  }
}

const notReady = (name: string) =>
  new LeaseholdError('UNREACHABLE', `there is no map of ${name} yet: await ready() first`, { executed: 'no' })

const isKept = (name: string) =>
  new LeaseholdError('POOL_CONFLICT', `the cluster keeps the shards of ${name}: use await find(tenant)`, {
    executed: 'no',
  })
