/**
 * Audit events: every change of a lease, of a quota's specification, of a pool and who works in it, in the order of the log. The machine emits them without hash; storage chains
 * them (hash = SHA-256 over the previous hash and the event's canonical bytes, see eventBytes).
 */
import type { AuditSeq, ClusterMs, FencingToken, Term, WallMs } from '../brands.js'
import type { LossReason } from '../errors.js'

/** What happens to a pool, the workers in it, and the shards that are kept of it. */
const POOL_EVENTS = [
  'poolSet',
  'poolDeleted',
  'workerJoined',
  'workerLost',
  'workerLeft',
  'workerForgotten',
  'shardAssigned',
  'shardFreed',
] as const
export type PoolEvent = (typeof POOL_EVENTS)[number]

const OF_POOLS: ReadonlySet<AuditType> = new Set(POOL_EVENTS)

/** Clients of before there were pools cannot read those events. */
export const isOfPool = ({ type }: Pick<AuditEvent, 'type'>): boolean => OF_POOLS.has(type)

/** What happens to keys and roles. The name is the key's principal, or the role; the holder is the key's id. Served over HTTP alone. */
export type AccessEvent = 'keyCreated' | 'keyRevoked' | 'roleSet' | 'roleDeleted'

export type AuditType =
  | 'granted'
  | 'offered'
  | 'released'
  | 'expired'
  | 'revoked'
  | 'transferred'
  | 'quotaSet'
  | 'quotaDeleted'
  | PoolEvent
  | AccessEvent

/** What brought the change about. */
export type AuditCause =
  | 'acquire'
  | 'claim'
  | 'release'
  | 'transfer'
  | 'revoke'
  | 'queue'
  | 'ttl'
  | 'unclaimed'
  | 'gave-up'
  | 'quota'
  | 'pool'
  | 'access'

export interface AuditEvent {
  readonly seq: AuditSeq
  readonly type: AuditType
  readonly name: string
  /** Empty for a quota and a pool; of a pool's events the worker, or the tenant. */
  readonly holder: string
  /** For a quota and a pool: the version of its specification. For a worker: its fencing token. */
  readonly token: FencingToken
  /** For endings: what the holder of that token is told. Null for granted and offered. */
  readonly reason: LossReason | null
  readonly cause: AuditCause
  /** Who asked for the change; for what ended by itself, whose grant it was. */
  readonly principal: string
  readonly wallMs: WallMs
  readonly clusterMs: ClusterMs
  readonly member: string
  readonly term: Term
  /** Renewals of this grant so far. */
  readonly renewals: number
  /** After this change nobody has the name or an offer of it. */
  readonly vacant: boolean
}

/** An event as readers get it: with the chain's links, in lower-case hex. */
export interface ChainedEvent extends AuditEvent {
  readonly previousHash: string
  readonly hash: string
}
