/**
 * Assigns, frees and looks up the shards of an isolated pool, which the cluster stores. Lookups are cached and
 * refreshed in the background, so a tenant normally waits for only the first. The cache is bounded and loads each
 * tenant once at a time. Correctness does not depend on it.
 */

import { checkTenant, POOL_OPS, type ShardView } from '@leasehold/protocol'
import { abortedError, checked, LeaseholdError } from '../errors.js'
import { LoadingCache, type LoadingCacheDeps } from '../rpc/loading-cache.js'
import { nullIf, type RequestDeps, type RequestOptions, sendRequest } from '../rpc/request.js'
import type { StatsRecorder } from '../stats/recorder.js'
import type { CurrentMap } from './map-state.js'
import type { ShardTable } from './shard-table.js'

/** An entry older than this is still used, but refreshed in the background. */
const SOFT_TTL_MS = 60_000
/** An entry older than this is not used. */
const HARD_TTL_MS = 24 * 3_600_000
/** How long "this tenant has no shard" is cached. */
const NEGATIVE_TTL_MS = 1_000
const TENANTS_MAX = 10_000

export interface IsolatedShardCacheDeps extends RequestDeps, LoadingCacheDeps {
  /** Whether the client's caches are enabled. */
  readonly cache: boolean
  readonly stats: StatsRecorder
}

export interface IsolatedShard {
  /** Worker ids. '' marks a vacant place. */
  readonly ids: readonly string[]
  /** The pool's version at the time of the lookup. */
  readonly version: number
}

interface Entry {
  readonly shard: IsolatedShard | null
  /** The cluster that the entry came from. */
  readonly clusterId: string | null
  /** When the lookup started, on the monotonic clock. */
  readonly atMs: number
}

export class IsolatedShardCache {
  readonly #pool: string
  readonly #deps: () => IsolatedShardCacheDeps
  readonly #cache: LoadingCache<Entry>

  constructor(pool: string, deps: () => IsolatedShardCacheDeps) {
    this.#pool = pool
    this.#deps = deps
    const { shards: counts } = deps().stats
    const load = (tenant: string, options: RequestOptions) => this.#load(tenant, options)
    this.#cache = new LoadingCache({ deps, max: TENANTS_MAX, counts, load })
  }

  /** The number of cached tenants. */
  get size(): number {
    return this.#cache.size
  }

  /** Resolves with null if the tenant has no shard. */
  async find(tenant: string, options: RequestOptions, { clusterId, table }: CurrentMap): Promise<IsolatedShard | null> {
    checked(() => checkTenant(tenant))
    if (options.signal?.aborted) throw abortedError(options.signal, 'no')
    if (!this.#deps().cache) return (await this.#load(tenant, options)).shard
    const cached = this.#cache.get(tenant)
    const ageMs = cached?.clusterId === clusterId ? this.#deps().clocks.monotonicMs() - cached.atMs : HARD_TTL_MS
    if (cached?.shard === null && ageMs < NEGATIVE_TTL_MS) return this.#hit(null)
    const shard = ageMs < HARD_TTL_MS ? (cached?.shard ?? null) : null
    if (shard !== null && !isOutdated(shard, table)) {
      const changed = shard.version < table.map.version
      if (changed || ageMs >= SOFT_TTL_MS) this.#cache.refresh(tenant)
      return this.#hit(shard)
    }
    try {
      return (await this.#cache.fetch(tenant, options)).shard
    } catch (error) {
      if (shard !== null && error instanceof LeaseholdError && error.retryable) return shard
      throw error
    }
  }

  /** Resolves with the tenant's existing shard, or a new one. Throws POOL_FULL. */
  async assign(tenant: string, options: RequestOptions): Promise<IsolatedShard> {
    const args = { name: this.#pool, tenant: checked(() => checkTenant(tenant)) }
    const shard = await sendRequest(this.#deps(), options, { operation: POOL_OPS.shardAssign, args, ok: shardOf })
    this.#store(tenant, shard, this.#deps().clocks.monotonicMs())
    return shard
  }

  /** Resolves with false if the tenant had no shard. */
  async free(tenant: string, options: RequestOptions): Promise<boolean> {
    const args = { name: this.#pool, tenant: checked(() => checkTenant(tenant)) }
    const freed = await sendRequest(this.#deps(), options, { operation: POOL_OPS.shardFree, args, ok: (r) => r.freed })
    this.#store(tenant, null, this.#deps().clocks.monotonicMs())
    return freed
  }

  #hit(shard: IsolatedShard | null): IsolatedShard | null {
    this.#cache.hit()
    return shard
  }

  async #load(tenant: string, options: RequestOptions): Promise<Entry> {
    const requestedMs = this.#deps().clocks.monotonicMs()
    const shard = await sendRequest(this.#deps(), options, {
      operation: POOL_OPS.shardGet,
      args: { name: this.#pool, tenant },
      ok: shardOf,
      error: nullIf('SHARD_NOT_FOUND'),
    })
    return this.#store(tenant, shard, requestedMs)
  }

  /** Keeps a newer entry if there is one: the shard may have been assigned or freed while a lookup was in flight. */
  #store(tenant: string, shard: IsolatedShard | null, atMs: number): Entry {
    const { cache, session } = this.#deps()
    const entry = { shard, clusterId: session.clusterId, atMs }
    const isNewest = atMs >= (this.#cache.get(tenant)?.atMs ?? atMs)
    if (cache && isNewest) this.#cache.set(tenant, entry)
    return entry
  }
}

/**
 * Whether the shard names a worker that has since left, or has a vacant place that may have been filled. A map that is
 * older than the shard cannot show either.
 */
function isOutdated({ ids, version }: IsolatedShard, table: ShardTable): boolean {
  if (version > table.map.version) return false
  return ids.some((id) => (id === '' ? version < table.map.version : !table.has(id)))
}

const shardOf = ({ workers, version }: ShardView): IsolatedShard => ({ ids: workers, version })
