/** The public handle for a pool: `route` and shard lookups for routers, `serve` and `join` for workers. */

import {
  type ArgsOf,
  type CommandOperation,
  checkName,
  checkTenant,
  LIMITS,
  POOL_OPS,
  type PoolSpec,
  type WorkerExit,
} from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { checked, LeaseholdError } from '../errors.js'
import type { Grant } from '../lease/grant.js'
import type { Shutdown } from '../lease/shutdown.js'
import { parseCallOptions } from '../rpc/call-options.js'
import { ignore, type RequestOptions, sendRequest } from '../rpc/request.js'
import type { WaitOptions } from '../types.js'
import { destructiveOptions, type Resource } from '../util/destructive-options.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type IsolatedShard, IsolatedShardCache, type IsolatedShardCacheDeps } from './isolated-shard-cache.js'
import type { PoolListener, PoolMapMirror } from './map-mirror.js'
import { type RouteCall, type RouteOptions, Router } from './router.js'
import { type ServeOptions, type ServeWork, WorkerLoop } from './serve.js'
import type { JoinOptions, PoolShard, ShardOptions } from './types.js'
import { type JoinedGrants, joinPool, type PoolWorker, type PoolWorkerDeps } from './worker.js'

const SHARD_OPTIONS: KnownOptions<ShardOptions> = { layer: true, size: true, lookback: true }
const SHARD: Resource = {
  mark: 'uneven',
  fields: { workers: true, version: true, short: true, uneven: true, stale: true } satisfies KnownOptions<PoolShard>,
}

export type PoolDeps = PoolWorkerDeps & IsolatedShardCacheDeps & { readonly shutdown: Shutdown }

/**
 * A pool of workers, as returned by `client.pool()`. Each tenant has a shard: a small subset of the workers. Shards are
 * computed locally from a map that members push periodically, so routing continues while the cluster is unreachable.
 */
export class Pool {
  readonly #mirror: PoolMapMirror
  readonly #deps: () => PoolDeps
  readonly #isolated: IsolatedShardCache
  readonly #router: Router
  readonly #joined: JoinedGrants = new LRUCache<string, Grant>({ max: LIMITS.poolWorkersMax })

  /** Internal. Use `client.pool()`. */
  constructor(mirror: PoolMapMirror, deps: () => PoolDeps) {
    this.#mirror = mirror
    this.#deps = deps
    this.#isolated = new IsolatedShardCache(mirror.name, deps)
    this.#router = new Router(mirror.name, deps, (tenant, options, wait) => this.#find(tenant, options, wait))
  }

  /** The name of the pool. */
  get name(): string {
    return this.#mirror.name
  }
  /** The number of tenants whose isolated shards are cached. 0 in a stateless pool. */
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
    if (options !== undefined) checkOptionNames('shardOf', options, SHARD_OPTIONS)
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
    return this.#find(tenant, undefined, parseCallOptions(this.#deps(), 'find', options))
  }

  /**
   * Calls `call` with a worker of the tenant's shard, and with another if it throws. It never leaves the shard, and
   * needs the cluster only for the first map, or to look up an isolated shard.
   *
   * It prefers workers that are up, then those that have not just failed for this tenant, then those with the fewest
   * calls in flight. It never uses a cordoned worker. Each tenant has a retry budget of 20% of its successful calls.
   *
   * @throws {@link ShardUnavailableError} `SHARD_UNAVAILABLE` if no worker served the call.
   * @throws {@link LeaseholdError} `SHARD_NOT_FOUND` if the pool is isolated and the tenant has no shard, or as
   * {@link Pool.ready} does.
   * @throws The error of `call` if `retryIf` returns false for it.
   * @example
   * ```ts
   * const page = await pool.route('tenant-7', async (worker, { signal }) => {
   *   const response = await fetch(`${worker.meta}/render`, { signal })
   *   if (response.status >= 500 || response.status === 429) throw new Error(`status ${response.status}`)
   *   return response.text()
   * }, { attemptTimeout: '5s' })
   * ```
   */
  route<T>(tenant: string, call: RouteCall<T>, options: RouteOptions = {}): Promise<T> {
    return this.#router.route(tenant, call, options)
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
  free(tenant: string, options?: WaitOptions): Promise<boolean>
  async free(tenant: string, options: WaitOptions = {}, ...extra: unknown[]): Promise<boolean> {
    const callOptions = parseCallOptions(this.#deps(), 'free', destructiveOptions('free', options, extra, SHARD))
    return this.#isolated.free(tenant, callOptions)
  }

  /**
   * Stops new requests to a worker, without moving its tenants. Routers see it as `cordoned` within a second or two.
   * The cordon outlasts restarts, until {@link Pool.uncordon} or until the worker leaves the pool for good.
   *
   * @throws {@link LeaseholdError} `WORKER_NOT_FOUND` or `POOL_NOT_FOUND`.
   * @example
   * ```ts
   * await pool.cordon('renderer-3')
   * ```
   */
  async cordon(id: string, options: WaitOptions = {}): Promise<void> {
    const args = () => ({ name: this.name, worker: checkName(id, 'id'), cordoned: true })
    await this.#change('cordon', POOL_OPS.workerCordon, args, options)
  }

  /**
   * Ends a worker's cordon, if it has one.
   *
   * @throws {@link LeaseholdError} `WORKER_NOT_FOUND` or `POOL_NOT_FOUND`.
   */
  async uncordon(id: string, options: WaitOptions = {}): Promise<void> {
    const args = () => ({ name: this.name, worker: checkName(id, 'id'), cordoned: false })
    await this.#change('uncordon', POOL_OPS.workerCordon, args, options)
  }

  /**
   * In a stateless pool, stores a tenant's own shard size. Routers use it from their next map.
   *
   * @param size - 1 to 64, or null to return to the pool's `shardSize`.
   * @throws {@link LeaseholdError} `POOL_CONFLICT` if the pool is isolated or its `sizedTenantsMax` (default 0) allows
   * no more, or `POOL_NOT_FOUND`.
   * @example
   * ```ts
   * await pool.setShardSize('tenant-7', 8)
   * ```
   */
  async setShardSize(tenant: string, size: number | null, options: WaitOptions = {}): Promise<void> {
    const { check } = POOL_OPS.shardSizeSet.fields.size
    const args = () => ({ name: this.name, tenant: checkTenant(tenant), size: check(size, 'size') })
    await this.#change('setShardSize', POOL_OPS.shardSizeSet, args, options)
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
   * @throws {@link LeaseHeldError} `LEASE_HELD` if another process still has the id when `wait` has passed, unless
   * `takeover` is set.
   * @throws {@link LeaseholdError} `LIMIT_REACHED` if the pool has no room for another worker, `INVALID_ARGUMENT` if
   * `meta` exceeds its `metaBytesMax`, or `POOL_NOT_FOUND`.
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

  /**
   * Joins the pool as the worker `id`, and calls `work` repeatedly. Each return checks in, so work that is stuck is
   * marked down. After an outage or a missed check-in it joins again, while the work continues. It does so even if the
   * worker was removed meanwhile. To keep a worker out, cordon it.
   *
   * On `close({ drain })`, or when `signal` aborts or the work returns `'stop'`, it leaves, continues for the `grace` period,
   * waits for its own `drain` and the last round, and resolves.
   *
   * @throws The error of the work, after any `drain`. The cluster counts that as a crash.
   * @throws {@link LeaseLostError} `LEASE_LOST`, after draining, if another process took the id over, an operator removed
   * the worker, or the pool was deleted.
   * @throws {@link LeaseholdError} as {@link Pool.join} does, except for errors that a retry can overcome.
   * @example
   * ```ts
   * process.on('SIGTERM', () => client.close({ drain: '25s' }))
   * const work = async () => {
   *   await doWork()
   *   return 'again' as const
   * }
   * await pool.serve('renderer-3', work, { takeover: true, keepPlace: true })
   * ```
   */
  async serve(id: string, work: ServeWork, options: ServeOptions = {}): Promise<void> {
    const join = (joinOptions: JoinOptions, exit: WorkerExit): Promise<PoolWorker> =>
      joinPool(this.#deps(), this.name, id, joinOptions, this.#joined, exit)
    const loop = new WorkerLoop({ deps: this.#deps, pool: this.name, id, join }, work, options)
    await this.#deps().shutdown.run(`serve() as ${id} in ${this.name}`, loop)
  }

  async #find(tenant: string, options: ShardOptions | undefined, wait: RequestOptions): Promise<PoolShard | null> {
    await this.#mirror.ready(wait)
    if (this.spec!.class === 'stateless') return this.shardOf(tenant, options)
    if (options !== undefined) {
      const detail = `layer and size need a stateless pool, and ${this.name} is isolated: omit them`
      throw new LeaseholdError('POOL_CONFLICT', detail, { executed: 'no', facts: NEEDS_STATELESS })
    }
    const shard = await this.#isolated.find(tenant, wait, this.#mirror.current!)
    return shard === null ? null : this.#resolve(shard)
  }

  #change<D extends CommandOperation>(method: string, operation: D, args: () => ArgsOf<D>, options: WaitOptions) {
    const callOptions = parseCallOptions(this.#deps(), method, options)
    return sendRequest(this.#deps(), callOptions, { operation, args: checked(args), ok: ignore })
  }

  #resolve({ ids }: IsolatedShard): PoolShard {
    return this.#mirror.current!.table.shardOfIds(ids, this.#mirror.stale)
  }
}

const NEEDS_STATELESS = { reason: 'wrongClass', values: { required: 'stateless' } } as const

const notReadyError = (name: string) =>
  new LeaseholdError('UNREACHABLE', `pool ${name} has no map yet: await ready() first`, { executed: 'no' })

const isolatedClassError = (name: string) =>
  new LeaseholdError('POOL_CONFLICT', `pool ${name} is isolated: use await find(tenant)`, {
    executed: 'no',
    facts: NEEDS_STATELESS,
  })
