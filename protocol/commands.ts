/**
 * The commands that the replicated log stores and the state machine applies. In memory they are objects of fixed shape.
 * On the wire (wire/bodies.ts) and in the log (log/records.ts) they are MessagePack arrays.
 */

import type { Groups } from './access/groups.js'
import type { AccessCommand } from './access/records.js'
import type { ClusterMs, FencingToken, HistorySeq, Incarnation, WaiterId } from './brands.js'
import type { INTERNAL_OP, OP } from './ops.js'
import type { Configuration, MemberFields } from './peers.js'
import type { PoolCommand } from './pool/commands.js'
import type { QuotaSpec } from './quota/spec.js'

/**
 * Identifies a request across retries, so that it is executed at most once.
 *
 * - Client library: `scope` is `s:` and the session ID in hex; `key` is a sequence number from 1.
 * - HTTP with Idempotency-Key: `scope` is `p:` and the principal; `key` is the header; `lowest` is 0.
 * - HTTP wait without that header: `scope` is `m:` and a random hex ID of the server process; `key` is that process's
 *   sequence number; `lowest` is tracked per principal.
 */
export interface RequestToken {
  readonly scope: string
  readonly key: number | string
  /** The lowest sequence number still awaiting a reply. The principal's lower records in this scope may go. */
  readonly lowest: number
  /** The latest cluster time known to the client at its first attempt. For HTTP, the member's applied time. */
  readonly knownMs: ClusterMs
}

interface WithPrincipal {
  /**
   * The authenticated caller; without authentication, the client's name or else its address. It is recorded in the
   * history, and idempotency records are capped per principal.
   */
  readonly principal: string
}

/** A command whose permissions the state machine evaluates. */
export interface WithGroups extends WithPrincipal {
  /** Absent if the caller has none. Requires GROUP_FORMAT. */
  readonly groups?: Groups
}

export interface Acquire extends WithGroups {
  readonly op: typeof OP.acquire
  readonly name: string
  readonly holder: string
  readonly ttlMs: number
  /** How long to wait in the queue. 0 replies immediately. */
  readonly waitMs: number
  /** Waiters with a higher priority are served first, and equal ones in order of arrival. */
  readonly priority: number
  readonly lockDelayMs: number
  /** Up to 1 KiB of UTF-8, stored with the grant. */
  readonly meta: string | null
  readonly request: RequestToken | null
  /** The most holders that this grant tolerates, itself included. Absent means 1. More requires SLOTS_FORMAT. */
  readonly slots?: number
}

export interface Renew extends WithPrincipal {
  readonly op: typeof OP.renew
  readonly name: string
  readonly token: FencingToken
}

export interface Release extends WithPrincipal {
  readonly op: typeof OP.release
  readonly name: string
  readonly token: FencingToken
}

export interface Transfer extends WithPrincipal {
  readonly op: typeof OP.transfer
  readonly name: string
  readonly token: FencingToken
  /** Holder name of the waiter that receives the lease. */
  readonly to: string
}

export interface Revoke extends WithPrincipal {
  readonly op: typeof OP.revoke
  readonly name: string
  readonly request: RequestToken | null
  /** The one grant or offer to end. If absent, all of them end. Requires SLOTS_FORMAT. */
  readonly token?: FencingToken
}

/** Cancels a queued acquire, and releases any grant or offer that raced with it. Succeeds even if there is none. */
export interface CancelWait extends WithPrincipal {
  readonly op: typeof OP.cancelWait
  readonly scope: string
  readonly key: number | string
}

/** The precondition of a quota change. */
interface Conditional {
  /** Apply only if the quota has this version, or for 0, if it does not exist. If absent, apply unconditionally. */
  readonly ifVersion?: number
}

/** Creates a quota or replaces its spec. An update never adds tokens. */
export interface QuotaSet extends WithGroups, Conditional {
  readonly op: typeof OP.quotaSet
  readonly name: string
  readonly spec: QuotaSpec
  readonly request: RequestToken | null
}

export interface QuotaDelete extends WithGroups, Conditional {
  readonly op: typeof OP.quotaDelete
  readonly name: string
  readonly request: RequestToken | null
}

/** Assigns a plan to one key of a per-key quota. A null plan removes the assignment. */
export interface KeyPlanSet extends WithPrincipal {
  readonly op: typeof OP.keyPlanSet
  /** Name of the quota. */
  readonly name: string
  readonly key: string
  readonly plan: string | null
  readonly request: RequestToken | null
}

/** Rejects all takes from a quota and its descendants for a time. It never shortens a pause that is in effect. */
export interface QuotaPause extends WithPrincipal {
  readonly op: typeof OP.quotaPause
  readonly name: string
  /** 0 ends the pause. */
  readonly durationMs: number
  readonly request: RequestToken | null
}

/** Rejects all takes for one key of a per-key quota for a time. It never shortens a block that is in effect. */
export interface KeyBlock extends WithPrincipal {
  readonly op: typeof OP.keyBlock
  /** Name of the quota. */
  readonly name: string
  readonly key: string
  /** 0 ends the block. */
  readonly durationMs: number
  readonly request: RequestToken | null
}

/** Records that a client has stored and verified a backup. Idempotent. */
export interface BackupRecord extends WithPrincipal {
  readonly op: typeof OP.backupRecord
  /** When the backup was taken, in Unix time. A restore passes 0 to clear the record of the old cluster. */
  readonly takenAtMs: number
}

export type ClientCommand =
  | Acquire
  | Renew
  | Release
  | Transfer
  | Revoke
  | CancelWait
  | QuotaSet
  | QuotaDelete
  | KeyPlanSet
  | QuotaPause
  | KeyBlock
  | PoolCommand
  | AccessCommand
  | BackupRecord

/** A time entry: a no-op that advances cluster time. It is not a Raft heartbeat. */
export interface Noop {
  readonly op: typeof INTERNAL_OP.noop
}
/** Continues an expiry sweep that an earlier entry left unfinished. */
export interface Sweep {
  readonly op: typeof INTERNAL_OP.sweep
}
/**
 * Registers a new incarnation of a member. It gets the next incarnation number, and the waiters of the member's
 * earlier incarnations are marked lost. Idempotent by nonce, so it can be retried until the reply arrives.
 */
export interface Register extends MemberFields {
  readonly op: typeof INTERNAL_OP.register
}
/** A waiter's connection closed. The waiter is kept for a while, so that a retry of the request can resume it. */
export interface WaiterLost {
  readonly op: typeof INTERNAL_OP.waiterLost
  readonly waiter: WaiterId
}
/** Deletes the history up to and including this event, on every member. */
export interface TrimHistory {
  readonly op: typeof INTERNAL_OP.trimHistory
  readonly through: HistorySeq
}
/** Drops the oldest tombstones of ended grants, to keep them within their share of the memory budget. */
export interface TrimTombstones {
  readonly op: typeof INTERNAL_OP.trimTombstones
  readonly keepRows: number
}
/** Replaces or deletes the stored key set of a JWT issuer. Requires ISSUER_KEYS_FORMAT. */
export interface StoreKeySet {
  readonly op: typeof INTERNAL_OP.storeKeySet
  /** Identifies the issuer and its key URL. Null deletes every set, whatever its version. */
  readonly source: string | null
  /** The version to replace, or 0 if there must be none. */
  readonly ifVersion: number
  /** Public keys, opaque to the state machine. Null deletes the set. */
  readonly keys: string | null
}
/** Gives later offers this much more time to be claimed, because the log is slow. 0 ends the extension. */
export interface ExtendOffers {
  readonly op: typeof INTERNAL_OP.extendOffers
  readonly byMs: number
}
/** After a restore or an accepted data loss, ensures that no fencing token below `floor` is issued again. */
export interface RaiseTokens {
  readonly op: typeof INTERNAL_OP.raiseTokens
  readonly floor: FencingToken
}

/** Replaces the cluster configuration: voters, learners and their addresses. */
export interface Configure {
  readonly op: typeof INTERNAL_OP.configure
  readonly configuration: Configuration
}

/**
 * A member's usage report for an allotment: quota tokens granted to it in advance. The counts are cumulative
 * over the allotment, so a report may be duplicated or lost. `spent` tokens were admitted, and `returned` tokens can no
 * longer be spent. The rest may still be spent.
 */
export interface UsageReport {
  readonly quota: string
  /** Identifies the allotment, by the draw that opened it. */
  readonly allotmentId: number
  readonly spent: number
  readonly returned: number
}

/**
 * A request for `tokens`. `weight` determines its share when tokens are scarce. `least` is the smallest useful grant: a
 * take that costs five needs five, and 1 accepts any amount.
 */
export type Demand = readonly [tokens: number, weight: number, least: number]
/**
 * A `least` that marks a demand as a pure prefetch, which no request is waiting for. The leader gives it only what the
 * other demands leave over. The state machine treats it as 1.
 */
export const IN_ADVANCE = 0

/** One member's demands on one quota. */
export interface Want {
  readonly quota: string
  readonly demands: readonly Demand[]
  /** If the first demands are queued takes, how long each has waited. Read only by the leader, and not logged. */
  readonly waitedMs?: readonly number[]
}

/** A prefetch of quota tokens: all of one member's current demands and usage reports. */
export interface Draw {
  readonly member: string
  readonly incarnation: Incarnation
  /** Counts from 1 within the incarnation. A draw is applied at most once, and never after a later one. */
  readonly seq: number
  readonly reports: readonly UsageReport[]
  readonly wants: readonly Want[]
}

/** Tokens held back in a quota, and therefore in its ancestors. */
export interface Reserved {
  readonly quota: string
  readonly tokens: number
}

/**
 * A member's oldest queued take on a quota, which is its first demand if it draws now. That member's demands on the
 * quota are granted in full or not at all, because a queued take keeps its place and cannot use a partial grant.
 */
export interface Priority {
  readonly member: string
  readonly quota: string
  /** Tokens that the take needs. */
  readonly cost: number
  /** The part of `cost` that is set aside for the take. No other demand may use these tokens. */
  readonly credit: number
}

/** Divides tokens among the draws of several members in one step. */
export interface Allocate {
  readonly op: typeof INTERNAL_OP.allocate
  readonly draws: readonly Draw[]
  /** Tokens to leave in the buckets for other members that are likely to draw soon. */
  readonly reserved: readonly Reserved[]
  /** Oldest first. Requires PRIORITY_FORMAT. */
  readonly priorities?: readonly Priority[]
}

export type InternalCommand =
  | Noop
  | Sweep
  | Register
  | WaiterLost
  | TrimHistory
  | TrimTombstones
  | StoreKeySet
  | ExtendOffers
  | RaiseTokens
  | Configure
  | Allocate
export type Command = ClientCommand | InternalCommand
