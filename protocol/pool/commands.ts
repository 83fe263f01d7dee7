/** The commands about pools, their workers, and the shards that the cluster keeps. */
import type { RequestToken } from '../commands.js'
import type { OP } from '../ops.js'
import type { PoolSpec } from './spec.js'

interface OfPool {
  readonly principal: string
  /** The pool's. */
  readonly name: string
}

interface Once {
  readonly request: RequestToken | null
}

/** Makes a pool, or changes its specification as a whole. */
export interface PoolSet extends OfPool, Once {
  readonly op: typeof OP.poolSet
  readonly spec: PoolSpec
  /** Executed only where the pool has this version; 0: where there is none. Left out: whatever it has. */
  readonly ifVersion?: number
}

/** With all its workers and shards. */
export interface PoolDelete extends OfPool, Once {
  readonly op: typeof OP.poolDelete
  readonly ifVersion?: number
}

/** A worker is a lease: it has a token, and checks in within its ttl. Who comes back under the id of a lost one takes its place. */
export interface WorkerJoin extends OfPool, Once {
  readonly op: typeof OP.workerJoin
  readonly worker: string
  readonly zone: string
  readonly weight: number
  readonly ttlMs: number
  /** The caller's own earlier token: if that grant still holds the id, it ends and this one takes over. */
  readonly supersedes?: number
}

export interface WorkerCheckIn extends OfPool {
  readonly op: typeof OP.workerCheckIn
  readonly worker: string
  readonly token: number
  /** Only asks whether the grant is still held, without extending it. */
  readonly probe?: true
}

/** It is in no shard from now on. Token 0: on behalf of an operator, whoever holds the id. */
export interface WorkerLeave extends OfPool {
  readonly op: typeof OP.workerLeave
  readonly worker: string
  readonly token: number
  /** The worker was disposed of without leave(), perhaps by an exception, so it leaves a tombstone. */
  readonly disposed?: true
}

/** Gives a tenant a shard in a pool of the isolated class. One that has one keeps it. */
export interface ShardAssign extends OfPool, Once {
  readonly op: typeof OP.shardAssign
  readonly tenant: string
}

export interface ShardFree extends OfPool, Once {
  readonly op: typeof OP.shardFree
  readonly tenant: string
}

export type PoolCommand = PoolSet | PoolDelete | WorkerJoin | WorkerCheckIn | WorkerLeave | ShardAssign | ShardFree
