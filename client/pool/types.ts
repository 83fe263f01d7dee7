/** The shapes of pools in the library's surface. */

import type { Duration, PoolSpec } from '@leasehold/protocol'
import type { WaitOptions } from '../types.js'

/** What a pool is made of, as far as it differs from the defaults. */
export type PoolInput = { readonly [K in keyof PoolSpec]?: PoolSpec[K] | undefined }

export interface PoolChangeOptions extends WaitOptions {
  /** Only where the pool has this version; 0: where there is none. Otherwise VERSION_CHANGED, and nothing was changed. */
  readonly ifVersion?: number | undefined
}

/** A pool as the cluster knows it. */
export interface PoolInfo extends PoolSpec {
  readonly name: string
  /** Of its life: one that was deleted and made anew has a later one. */
  readonly epoch: number
  /** Grows with each change of the specification or of the table of workers. */
  readonly version: number
  /** Workers that check in, that do not, that are not in the map yet, and that are in no shard any more. */
  readonly up: number
  readonly down: number
  readonly waiting: number
  readonly forgotten: number
  /** So many are missing that nobody is forgotten: it may be the cluster that does not see them. */
  readonly frozen: boolean
  /** Of the isolated class: tenants with a shard. */
  readonly tenants: number
}

export interface PoolListOptions extends WaitOptions {
  readonly prefix?: string | undefined
  /** The last name of the page before. */
  readonly after?: string | undefined
  /** Pools a page: 1 to 1000, 100 by default. */
  readonly limit?: number | undefined
}

export interface PoolPage {
  readonly pools: readonly PoolInfo[]
  /** Where the next page starts (pass as `after`), or null at the end. */
  readonly next: string | null
}

export interface PoolOptions {
  /**
   * Where the map is kept between runs of this process, so that it can route with the cluster away. One file for each pool; a damaged one
   * is ignored, and a process warning says so.
   */
  readonly file?: string | undefined
}

export interface ShardOptions {
  /** Shards of another layer are drawn anew, and say nothing about this one: '' by default. */
  readonly layer?: string | undefined
  /** Workers of the shard, instead of the pool's `shardSize`. */
  readonly size?: number | undefined
  /**
   * For readers: every worker that `shardOf` could have returned for the tenant within the pool's `lookbackMs`. Workers that have
   * left since are included, as `down`.
   */
  readonly lookback?: boolean | undefined
}

export interface ShardWorker {
  readonly id: string
  /** '' for one that the map here does not have yet. */
  readonly zone: string
  /** `down`: did not check in lately. */
  readonly state: 'up' | 'down'
}

/** Where a tenant's requests go. */
export interface PoolShard {
  /** Try them in this order: who is up comes first. Where all are down, they may still answer. */
  readonly workers: readonly ShardWorker[]
  /** Of the pool's map. */
  readonly version: number
  /** There are fewer workers than the shard should have. */
  readonly short: boolean
  /** A zone had too few workers to take its turn. */
  readonly uneven: boolean
  /** The cluster has not confirmed the map lately: it may have changed meanwhile, and is used on. */
  readonly stale: boolean
}

/**
 * What happened to a pool, as this process sees it. `workers`: another map has come. `states`: some worker is up or down that was not.
 * `stale`, `fresh`: the cluster is away, and back. `deleted`: there is no such pool any more; the last map is used on.
 */
export type PoolChange = 'workers' | 'states' | 'stale' | 'fresh' | 'deleted'

export interface JoinOptions extends WaitOptions {
  /** Where it runs: a shard takes its workers from all zones in turn. A name of up to 32 bytes; 'default' by default. */
  readonly zone?: string | undefined
  /** Among the workers of its zone: twice the weight, twice as many tenants. 1 (the default) to 1000. */
  readonly weight?: number | undefined
  /** It is down when it has not checked in for so long. 10 s by default; 100 ms to 1 day. */
  readonly ttl?: Duration | undefined
  /**
   * How long to wait where another process has the id, which may be the last one of this worker, before it was started anew. 0 by default:
   * LeaseHeldError at once.
   */
  readonly wait?: Duration | undefined
}
