/**
 * Shards of the isolated class, which the cluster keeps: assigned, freed, and looked up. What was looked up is used on, and looked up anew beside that
 * now and then; so a tenant's requests wait for it once. Nothing depends on the cache: it is bounded, and a tenant is asked for once at a time.
 */

import { checkTenant, type FreedFields, OP, type ShardFields } from '@leasehold/protocol'
import { aborted, checked, LeaseholdError } from '../errors.js'
import { LoadingCache, type LoadingCacheDeps } from '../rpc/loading-cache.js'
import { type AskOptions, ask, expectOk, okOrNull, type RequestDeps, sendMutation } from '../rpc/request.js'
import type { StatsRecorder } from '../stats/recorder.js'
import type { Held } from './map-state.js'
import type { ShardTable } from './shard-table.js'

/** Older than this, it is looked up beside being used; */
const SOFT_MS = 60_000
/** older than this, it is not used any more. */
const HARD_MS = 24 * 3_600_000
/** That a tenant has no shard is believed for so long. */
const ABSENT_MS = 1_000
const TENANTS_MAX = 10_000

export interface IsolatedShardCacheDeps extends RequestDeps, LoadingCacheDeps {
  /** Whether the client's caches are enabled. */
  readonly cache: boolean
  readonly stats: StatsRecorder
}

export interface KeptShard {
  /** '' for a place that nobody has. */
  readonly ids: readonly string[]
  /** Of the pool, when it was looked up. */
  readonly version: number
}

interface Entry {
  readonly shard: KeptShard | null
  /** Who said so. */
  readonly clusterId: string | null
  /** Before it was asked for, on the monotonic clock. */
  readonly atMs: number
}

export class IsolatedShardCache {
  readonly #pool: string
  readonly #deps: () => IsolatedShardCacheDeps
  readonly #shelf: LoadingCache<Entry>

  constructor(pool: string, deps: () => IsolatedShardCacheDeps) {
    this.#pool = pool
    this.#deps = deps
    const { shards: counts } = deps().stats
    const ask = (tenant: string, options: AskOptions) => this.#ask(tenant, options)
    this.#shelf = new LoadingCache({ deps, max: TENANTS_MAX, counts, ask })
  }

  /** Tenants that are remembered. */
  get size(): number {
    return this.#shelf.size
  }

  /** Null where the tenant has none. */
  async find(tenant: string, options: AskOptions, { clusterId, table }: Held): Promise<KeptShard | null> {
    checked(() => checkTenant(tenant))
    if (options.signal?.aborted) throw aborted(options.signal, 'no')
    if (!this.#deps().cache) return (await this.#ask(tenant, options)).shard
    const kept = this.#shelf.get(tenant)
    const ageMs = kept?.clusterId === clusterId ? this.#deps().clocks.monotonicMs() - kept.atMs : HARD_MS
    if (kept?.shard === null && ageMs < ABSENT_MS) return this.#used(null)
    const shard = ageMs < HARD_MS ? (kept?.shard ?? null) : null
    if (shard !== null && !isOutdated(shard, table)) {
      const changed = shard.version < table.map.version
      if (changed || ageMs >= SOFT_MS) this.#shelf.refresh(tenant)
      return this.#used(shard)
    }
    try {
      return (await this.#shelf.fetch(tenant, options)).shard
    } catch (error) {
      if (shard !== null && error instanceof LeaseholdError && error.retryable) return shard
      throw error
    }
  }

  /** The one that it has, or a new one. Throws POOL_FULL. */
  async assign(tenant: string, options: AskOptions): Promise<KeptShard> {
    const args = checked(() => [this.#pool, checkTenant(tenant)])
    const shard = await sendMutation(this.#deps(), { op: OP.shardAssign, args, read: expectOk(shardOfFields) }, options)
    this.#keep(tenant, shard, this.#deps().clocks.monotonicMs())
    return shard
  }

  /** False where there was none. */
  async free(tenant: string, options: AskOptions): Promise<boolean> {
    const args = checked(() => [this.#pool, checkTenant(tenant)])
    const read = expectOk(([freed]: FreedFields) => freed)
    const freed = await sendMutation(this.#deps(), { op: OP.shardFree, args, read }, options)
    this.#keep(tenant, null, this.#deps().clocks.monotonicMs())
    return freed
  }

  #used(shard: KeptShard | null): KeptShard | null {
    this.#shelf.hit()
    return shard
  }

  async #ask(tenant: string, options: AskOptions): Promise<Entry> {
    const read = okOrNull('SHARD_NOT_FOUND', shardOfFields)
    const askedMs = this.#deps().clocks.monotonicMs()
    const shard = await ask(this.#deps(), { op: OP.shardGet, body: () => [this.#pool, tenant], read }, options)
    return this.#keep(tenant, shard, askedMs)
  }

  /** Unless something newer is known: it may have been assigned, or freed, while the answer was on its way. */
  #keep(tenant: string, shard: KeptShard | null, atMs: number): Entry {
    const { cache, session } = this.#deps()
    const entry = { shard, clusterId: session.clusterId, atMs }
    const isNewest = atMs >= (this.#shelf.get(tenant)?.atMs ?? atMs)
    if (cache && isNewest) this.#shelf.set(tenant, entry)
    return entry
  }
}

/** It names a worker that has gone since, or a place that somebody may have taken. A map that is older than the shard cannot tell. */
function isOutdated({ ids, version }: KeptShard, table: ShardTable): boolean {
  if (version > table.map.version) return false
  return ids.some((id) => (id === '' ? version < table.map.version : !table.has(id)))
}

const shardOfFields = ([ids, version]: ShardFields): KeptShard => ({ ids, version })
