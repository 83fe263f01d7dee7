/** Commands for pools, their workers and their assigned shards. */
import type { RequestToken } from '../commands.js'
import type { OP } from '../ops.js'
import type { PoolSpec } from './spec.js'

interface PoolTarget {
  readonly principal: string
  /** Name of the pool. */
  readonly name: string
}

interface WithRequestToken {
  readonly request: RequestToken | null
}

/** Creates a pool or replaces its spec. */
export interface PoolSet extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.poolSet
  readonly spec: PoolSpec
  /** Apply only if the pool has this version, or for 0, if it does not exist. If absent, apply unconditionally. */
  readonly ifVersion?: number
}

/** Deletes a pool with all its workers and shards. */
export interface PoolDelete extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.poolDelete
  readonly ifVersion?: number
}

/**
 * Adds a worker. Membership is a lease: the worker gets a fencing token and must check in within its TTL. A worker that
 * joins with the ID of a lost one takes its place.
 */
export interface WorkerJoin extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.workerJoin
  readonly worker: string
  readonly zone: string
  readonly weight: number
  readonly ttlMs: number
  /** The caller's own earlier fencing token. If that grant still holds the ID, it ends and this one takes over. */
  readonly supersedes?: number
  /** Published with the worker. A join without it clears the previous one. */
  readonly meta?: string
  /** Ends whichever grant holds the ID, instead of failing with LEASE_HELD. */
  readonly takeover?: true
}

export interface WorkerCheckIn extends PoolTarget {
  readonly op: typeof OP.workerCheckIn
  readonly worker: string
  readonly token: number
  /** Only asks whether the grant is still held, without extending it. */
  readonly probe?: true
}

/** Removes a worker from all shards. An operator passes token 0 to remove the current holder of the ID. */
export interface WorkerLeave extends PoolTarget {
  readonly op: typeof OP.workerLeave
  readonly worker: string
  readonly token: number
  /** The worker was disposed of without leave(), perhaps by an exception, so it leaves a tombstone. */
  readonly disposed?: true
  /** With `disposed`: the work is known to have failed, so this is never part of a scale-down. */
  readonly crashed?: true
  /** Only marks the worker down, so that it keeps its tenants if it joins again within `forgetMs`. */
  readonly keepPlace?: true
}

/** Stops or resumes new requests to a worker, without changing any shard. */
export interface WorkerCordon extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.workerCordon
  readonly worker: string
  readonly cordoned: boolean
}

/** Stores a tenant's shard size in a stateless pool, or removes it. */
export interface ShardSizeSet extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.shardSizeSet
  readonly tenant: string
  readonly size: number | null
}

/** Assigns a shard to a tenant of an isolated pool. A tenant that already has one keeps it. */
export interface ShardAssign extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.shardAssign
  readonly tenant: string
}

export interface ShardFree extends PoolTarget, WithRequestToken {
  readonly op: typeof OP.shardFree
  readonly tenant: string
}

export type PoolCommand =
  | PoolSet
  | PoolDelete
  | WorkerJoin
  | WorkerCheckIn
  | WorkerLeave
  | WorkerCordon
  | ShardAssign
  | ShardFree
  | ShardSizeSet
