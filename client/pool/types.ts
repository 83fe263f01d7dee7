/** Public option and result types for pools. */

import type { CrashedWorker, Duration, PoolCrashes, PoolSpec } from '@leasehold/protocol'
import type { WaitOptions } from '../types.js'

/**
 * A pool's specification for `setPool()`. Omitted fields get their defaults. In `updatePool()`, they keep their values.
 */
export type PoolInput = { readonly [K in keyof PoolSpec]?: PoolSpec[K] | undefined }

/** Options of `setPool()` and `deletePool()`. */
export interface PoolChangeOptions extends WaitOptions {
  /**
   * Applies the change only if the pool has this version, and throws `VERSION_CHANGED` otherwise. 0 means that the pool
   * must not exist.
   */
  readonly ifVersion?: number | undefined
}

/** A pool as `listPools()` returns it. */
export interface PoolInfo extends PoolSpec {
  /** The name of the pool. */
  readonly name: string
  /** Identifies this life of the pool. A pool that is deleted and created again has a higher epoch. */
  readonly epoch: number
  /** Increases with each change to the specification or the worker table. */
  readonly version: number
  /** The number of workers that are checking in. */
  readonly up: number
  /** The number of workers that have stopped checking in but are still in their shards. */
  readonly down: number
  /** The number of workers that have joined but are not in the map yet. */
  readonly waiting: number
  /** The number of workers that have been removed from their shards. */
  readonly forgotten: number
  /** So many workers are down that none is being forgotten, because the fault may be on the cluster's side. */
  readonly frozen: boolean
  /** In an isolated pool, the number of tenants that have a shard. */
  readonly tenants: number
  /** The number of cordoned workers. Each is also counted under its state. */
  readonly cordoned: number
  /** The number of tenants that have a stored shard size. */
  readonly sizedTenants: number
}

/** A pool as `getPool()` returns it. */
export interface PoolDetails extends PoolInfo, PoolCrashes {
  /** Up to 10 workers that crashed within the last hour, the most often first. */
  readonly crashedWorkers: readonly CrashedWorker[]
}

/** Options of `listPools()`. */
export interface PoolListOptions extends WaitOptions {
  /** Lists only pools whose names start with this. */
  readonly prefix?: string | undefined
  /** The `next` of the previous page. */
  readonly after?: string | undefined
  /**
   * Returns one page of at most this many entries: 1 to 1000.
   * @defaultValue all of them, read in pages, each within `timeout`
   */
  readonly limit?: number | undefined
}

/** The result of `listPools()`: everything, or with `limit` one page. */
export interface PoolPage {
  /** The pools, ordered by name. */
  readonly pools: readonly PoolInfo[]
  /** Pass this as `after` to get the next page. Null on the last page. */
  readonly next: string | null
}

/** Options of `client.pool()`. */
export interface PoolOptions {
  /**
   * A file that stores the map across restarts, so that the process can route even if it starts while the cluster is
   * unreachable. A change is saved within 10 s, or when the client closes. Use one file per pool. A corrupt file is ignored,
   * with a process warning.
   */
  readonly file?: string | undefined
}

/** Options of `Pool.shardOf()`. */
export interface ShardOptions {
  /**
   * Selects an independent set of shards. A tenant's shard in one layer is unrelated to its shard in another.
   * @defaultValue `''`
   */
  readonly layer?: string | undefined
  /**
   * The number of workers in the shard.
   * @defaultValue the tenant's stored size, or else the pool's `shardSize`
   */
  readonly size?: number | undefined
  /**
   * For readers: returns every worker that `shardOf` could have returned for the tenant within the pool's `lookbackMs`.
   * Workers that have left since are included, as `down`.
   * @defaultValue `false`
   */
  readonly lookback?: boolean | undefined
}

/** A worker in a shard. */
export interface ShardWorker {
  /** The worker's ID. */
  readonly id: string
  /** The worker's zone, or '' if the local map does not have the worker yet. */
  readonly zone: string
  /**
   * `down`: it has not checked in within its TTL, is restarting, or has a new `meta` that has not arrived yet.
   * `cordoned`: an operator has stopped new requests to it, whether or not it checks in.
   */
  readonly state: 'up' | 'down' | 'cordoned'
  /** What the worker published when it joined, such as its address. Null if nothing, or if the local map lacks it. */
  readonly meta: string | null
}

/** The workers that serve one tenant. */
export interface PoolShard {
  /** In the order up, down, cordoned. If none is up, try those that are down. Skip those that are cordoned. */
  readonly workers: readonly ShardWorker[]
  /** The version of the map that the shard was computed from. */
  readonly version: number
  /** The shard has fewer workers than it should. */
  readonly short: boolean
  /** A zone had too few workers, so the shard is not spread evenly across zones. */
  readonly uneven: boolean
  /** The cluster has not confirmed the map recently, so it may be out of date. */
  readonly stale: boolean
}

/**
 * A change reported by `Pool.onChange()`.
 *
 * - `workers`: a new map arrived.
 * - `states`: a worker went up or down, or its cordon changed.
 * - `stale`: the cluster has stopped confirming the map.
 * - `fresh`: the cluster confirms the map again.
 * - `deleted`: the pool no longer exists. The last map stays in use.
 */
export type PoolChange = 'workers' | 'states' | 'stale' | 'fresh' | 'deleted'

/** Options of `Pool.join()`. */
export interface JoinOptions extends WaitOptions {
  /**
   * The worker's zone, a name of up to 32 bytes. A shard takes its workers from all zones in turn.
   * @defaultValue `'default'`
   */
  readonly zone?: string | undefined
  /**
   * The worker's share within its zone: 1 to 1000. Twice the weight attracts twice as many tenants.
   * @defaultValue `1`
   */
  readonly weight?: number | undefined
  /**
   * The worker is marked down if it has not checked in for this long: 100 ms to 1 day.
   * @defaultValue `'10s'`
   */
  readonly ttl?: Duration | undefined
  /**
   * How long to wait if another process has the id, such as this worker's predecessor after a crash.
   * @defaultValue `0`
   */
  readonly wait?: Duration | undefined
  /** Published to routers with the worker, such as its address. 1 to the pool's `metaBytesMax` bytes of UTF-8. */
  readonly meta?: string | undefined
  /**
   * Takes the id at once even if another process has it, and keeps its tenants. That process is lost with the reason
   * `superseded`, and must not take the id back. Use it only where ids are unique, as in a StatefulSet.
   * @defaultValue `false`
   */
  readonly takeover?: boolean | undefined
}

/** Options of `PoolWorker.leave()`. */
export interface LeaveOptions extends WaitOptions {
  /**
   * For a restart: the worker is marked down at once but stays in its shards. It keeps its tenants if its id joins
   * again within the pool's `forgetMs`.
   * @defaultValue `false`
   */
  readonly keepPlace?: boolean | undefined
}
