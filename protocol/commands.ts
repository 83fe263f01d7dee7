/**
 * The commands that the log carries and the machine applies. In memory they are objects of fixed shape; on the wire
 * and in the log they are MessagePack arrays (see wire/bodies.ts for the clients' part).
 */

import type { AccessCommand } from './access/records.js'
import type { AuditSeq, ClusterMs, FencingToken, Run, WaiterId } from './brands.js'
import type { INTERNAL_OP, OP } from './ops.js'
import type { Configuration, MemberFields } from './peers.js'
import type { PoolCommand } from './pool/commands.js'
import type { QuotaSpec } from './quota/spec.js'

/**
 * Names one request, whatever the attempt.
 * Library: scope is `s:` and the session id in hex, key is the sequence number (1, 2, 3 ... below 2^53).
 * HTTP with Idempotency-Key: scope is `p:` and the principal, key is the header; lowest is 0.
 * HTTP without one, for a wait: scope is `m:` and a random hex of the member's process, key is the process's own sequence
 * number, lowest is that of the principal.
 */
export interface RequestToken {
  readonly scope: string
  readonly key: number | string
  /** Lowest sequence number that the session still waits for; all of its principal's records below it may go. */
  readonly lowest: number
  /** Cluster time that the client knew when it made its first attempt (HTTP: the member's applied time). */
  readonly knownMs: ClusterMs
}

interface Asked {
  /** On whose behalf: whom its credential names; with access off the client's name, else its address. Goes to the audit, and bounds the records. */
  readonly principal: string
}

export interface Acquire extends Asked {
  readonly op: typeof OP.acquire
  readonly name: string
  readonly holder: string
  readonly ttlMs: number
  /** 0: answer at once. */
  readonly waitMs: number
  /** Higher goes first; equal ones in order of arrival. */
  readonly priority: number
  readonly lockDelayMs: number
  /** Up to 1 KiB of UTF-8 that travels with the grant. */
  readonly meta: string | null
  readonly request: RequestToken | null
}

export interface Renew extends Asked {
  readonly op: typeof OP.renew
  readonly name: string
  readonly token: FencingToken
}

export interface Release extends Asked {
  readonly op: typeof OP.release
  readonly name: string
  readonly token: FencingToken
}

export interface Transfer extends Asked {
  readonly op: typeof OP.transfer
  readonly name: string
  readonly token: FencingToken
  /** Holder name of the waiter that shall have it. */
  readonly to: string
}

export interface Revoke extends Asked {
  readonly op: typeof OP.revoke
  readonly name: string
  readonly request: RequestToken | null
}

/** Gives up a queued acquire, and gives back a grant or an offer that raced it. Answers OK also when nothing was there. */
export interface CancelWait extends Asked {
  readonly op: typeof OP.cancelWait
  readonly scope: string
  readonly key: number | string
}

/** What a change of a quota was made for. */
interface Conditional {
  /** Executed only where the quota has this version; 0: where there is none. Left out: whatever it has. */
  readonly ifVersion?: number
}

/** Makes a quota, or changes its specification as a whole. A change never adds tokens. */
export interface QuotaSet extends Asked, Conditional {
  readonly op: typeof OP.quotaSet
  readonly name: string
  readonly spec: QuotaSpec
  readonly request: RequestToken | null
}

export interface QuotaDelete extends Asked, Conditional {
  readonly op: typeof OP.quotaDelete
  readonly name: string
  readonly request: RequestToken | null
}

/** Gives a key of a perKey quota a plan of its own; null: it has none any more. */
export interface KeyPlanSet extends Asked {
  readonly op: typeof OP.keyPlanSet
  /** The quota's. */
  readonly name: string
  readonly key: string
  readonly plan: string | null
  readonly request: RequestToken | null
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
  | PoolCommand
  | AccessCommand

/** Moves time on; carries nothing. */
export interface Beat {
  readonly op: typeof INTERNAL_OP.beat
}
/** Goes on with a sweep that an earlier entry left unfinished. */
export interface Sweep {
  readonly op: typeof INTERNAL_OP.sweep
}
/**
 * A member's process has started: it gets the next run number, and waiters of that member's earlier runs count as lost.
 * The same nonce again is the same run: it may be asked for until the answer is seen.
 */
export interface AdmitRun extends MemberFields {
  readonly op: typeof INTERNAL_OP.admitRun
}
/** The connection of a waiter is gone: it is kept for a while for the same request to come back. */
export interface WaiterLost {
  readonly op: typeof INTERNAL_OP.waiterLost
  readonly waiter: WaiterId
}
/** The audit up to and including this event is forgotten by every member. */
export interface TrimAudit {
  readonly op: typeof INTERNAL_OP.trimAudit
  readonly through: AuditSeq
}
/** Drops the oldest tombstones of ended grants, to keep them within their share of the memory budget. */
export interface TrimEndings {
  readonly op: typeof INTERNAL_OP.trimEndings
  readonly keepRows: number
}
/** After a restore or an accepted loss: no token below this floor is ever granted again. */
export interface RaiseTokens {
  readonly op: typeof INTERNAL_OP.raiseTokens
  readonly floor: FencingToken
}

/** From here on this is the cluster: who votes, who learns, where each is reached. Replaces the one before as a whole. */
export interface Configure {
  readonly op: typeof INTERNAL_OP.configure
  readonly configuration: Configuration
}

/**
 * What became of the tokens that a member has drawn from a quota: cumulative since the tab was opened, so that a report may come
 * twice or be left out. `spent`: admitted somewhere. `returned`: nobody can spend them any more. What is in neither may still be spent.
 */
export interface TabReport {
  readonly quota: string
  /** The draw that opened the tab. */
  readonly tab: number
  readonly spent: number
  readonly returned: number
}

/**
 * Tokens wanted, by one that counts so much where there is not enough for all. Fewer than `least` are of no use to it yet: whoever asks for
 * five needs five. 1: any will do.
 */
export type Claim = readonly [tokens: number, weight: number, least: number]
/** In the place of `least`: nobody waits for them. Whoever leads lets it have what is left beside those who do; the machine takes it for 1. */
export const IN_ADVANCE = 0

export interface Want {
  readonly quota: string
  readonly claims: readonly Claim[]
  /** Present if the first claims are queued takes: how long each has waited. Only the leader reads it; it is not logged. */
  readonly waitedMs?: readonly number[]
}

/** All that a member asks for, and reports, at one moment. */
export interface Draw {
  readonly member: string
  readonly run: Run
  /** 1, 2, 3 ... within the run: executed once, and never after a later one. */
  readonly seq: number
  readonly reports: readonly TabReport[]
  readonly wants: readonly Want[]
}

/** Tokens of a quota, and so of all above it. */
export interface Reserved {
  readonly quota: string
  readonly tokens: number
}

/**
 * A member's oldest queued take of a quota: its first claim, if it draws now. That member's claims on the quota are met whole or not
 * at all, because a queued take keeps its place and has no use for a part.
 */
export interface Priority {
  readonly member: string
  readonly quota: string
  /** What the take needs. */
  readonly cost: number
  /** How much of that is set aside for it: no other claim may have these tokens. */
  readonly credit: number
}

/** The draws of several members, to be judged together. */
export interface Allocate {
  readonly op: typeof INTERNAL_OP.allocate
  readonly draws: readonly Draw[]
  /** For others, who are likely to draw soon: it is left where it is. */
  readonly reserved: readonly Reserved[]
  /** Oldest first. From PRIORITY_FORMAT on. */
  readonly priorities?: readonly Priority[]
}

export type InternalCommand =
  | Beat
  | Sweep
  | AdmitRun
  | WaiterLost
  | TrimAudit
  | TrimEndings
  | RaiseTokens
  | Configure
  | Allocate
export type Command = ClientCommand | InternalCommand

export type { Run }
