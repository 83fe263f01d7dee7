/**
 * The fields of every reply in the session protocol. A reply is `[id, attempt, code, fields]` on the wire.
 * `remainingMs` is always measured at the timestamp of the attempt being answered, never of an earlier attempt.
 */
import type { ClusterMs, FencingToken, WaiterId } from './brands.js'
import type { LossReason } from './errors.js'
import type { WhenUnavailable } from './quota/spec.js'

/**
 * acquire and renew, code OK. `stampMs` is the cluster time of execution, which clients use to check their clock rate.
 * Older members omit it. `slot` and `slots` are omitted for an exclusive grant, which has slot 0 of 1.
 */
export type GrantedFields = readonly [
  token: FencingToken,
  ttlMs: number,
  remainingMs: number,
  replayed: boolean,
  holder: string,
  stampMs?: ClusterMs | undefined,
  slot?: number,
  slots?: number,
]
/** acquire, code OFFERED. `slot` and `slots` are as in GrantedFields. */
export type OfferedFields = readonly [
  token: FencingToken,
  claimWithinMs: number,
  ttlMs: number,
  replayed: boolean,
  slot?: number,
  slots?: number,
]
/** acquire, code QUEUED. The final reply follows with the same request ID. */
export type QueuedFields = readonly [waiter: WaiterId]
/** release, code OK. */
export type ReleasedFields = readonly [replayed: boolean]
/** transfer, code OK: the offer was made. */
export type TransferredFields = readonly [replayed: boolean]
/** revoke, code OK: the grant that was ended, or the oldest of several. */
export type RevokedFields = readonly [token: FencingToken, replayed: boolean]
/**
 * Code LEASE_HELD. Of several holders, it describes the one that expires first. During a lock-delay, `holder` is the
 * last holder and `remainingMs` is the rest of the delay.
 */
export type HeldFields = readonly [holder: string, remainingMs: number, meta: string | null, replayed: boolean]
/** Code LEASE_LOST. */
export type LostFields = readonly [token: FencingToken, reason: LossReason]
/** Every other error code. `detail` is a human-readable message. `retryAfterMs` is 0 if there is no hint. */
export type ErrorFields = readonly [detail: string, retryAfterMs: number]
/** time, code OK. */
export type TimeFields = readonly [clusterMs: ClusterMs]

/** One holder of a lease. An `offered` grant is not claimed yet, and a `delayed` one is in its lock-delay. */
export type HolderView = readonly [
  holder: string,
  token: FencingToken,
  slot: number,
  slots: number,
  ttlMs: number,
  remainingMs: number,
  state: 'held' | 'offered' | 'delayed',
  meta: string | null,
]
/**
 * A lease in a read reply, described by its oldest holder. An exclusive lease ends after `meta`. `others` are the next
 * oldest holders; a listing omits them, because released clients reject arrays nested that deep. See `holdersOf`.
 */
export type LeaseView = readonly [
  name: string,
  holder: string,
  token: FencingToken,
  ttlMs: number,
  remainingMs: number,
  state: HolderView[6],
  waiters: number,
  meta: string | null,
  slot?: number,
  slots?: number,
  holderCount?: number,
  others?: readonly HolderView[],
]

/** The holders that a view includes, oldest first, and how many the lease has. */
export function holdersOf(view: LeaseView): { readonly holders: readonly HolderView[]; readonly holderCount: number } {
  const [, holder, token, ttlMs, remainingMs, state, , meta, slot = 0, slots = 1, holderCount = 1, others = []] = view
  return { holders: [[holder, token, slot, slots, ttlMs, remainingMs, state, meta], ...others], holderCount }
}

/** A view with named fields, as the library and the HTTP API both return it. */
export function leaseInfoOf(view: LeaseView) {
  const [name, holder, token, ttlMs, remainingMs, state, waiters, meta] = view
  const { holders, holderCount } = holdersOf(view)
  return {
    name,
    holder,
    token,
    ttlMs,
    remainingMs,
    state,
    waiters,
    meta,
    holders: holders.map(holderInfoOf),
    holderCount,
  }
}

function holderInfoOf([holder, token, slot, slots, ttlMs, remainingMs, state, meta]: HolderView) {
  return { holder, token, slot, slots, ttlMs, remainingMs, state, meta }
}

/** get, code OK. */
export type GetFields = readonly [lease: LeaseView]
/** list, code OK. `next` is the last name on the page, or null on the last page. */
export type ListFields = readonly [leases: readonly LeaseView[], next: string | null]
/** history, code OK. Events are encoded by chainedFields. `next` is a cursor, or null at the current end. */
export type HistoryFields = readonly [events: readonly (readonly unknown[])[], next: string | null]
/** watch, code OK. Events after `cursor` follow as pushes with the request's ID. */
export type WatchFields = readonly [cursor: string]
/** quotaSet and quotaDelete, code OK. `version` is that of the resulting or deleted spec. */
export type QuotaChangedFields = readonly [version: number, replayed: boolean]
/**
 * take, code OK. `taken` equals the cost, except in `upTo` mode. `remaining` and `resetMs` (time until the bucket is
 * full) are the member's estimates. `nextMs` is the time until one more token is available, and `windowMs` is the time
 * that an empty bucket takes to fill; older members omit both. `isShadow` is present if the quota is in shadow
 * mode, also when it had the tokens.
 */
export type TakenFields = readonly [
  taken: number,
  remaining: number,
  limit: number,
  resetMs: number,
  how: TakenHow,
  nextMs?: number,
  windowMs?: number,
  isShadow?: true,
]
/**
 * Why a take was admitted.
 *
 * - `exact`: the quota had enough tokens.
 * - `key`: the key's bucket had enough tokens.
 * - `shadow`: the take would have been denied, but the quota is in shadow mode.
 * - `unavailable`: the cluster could not decide, and `whenUnavailable` is `allow`.
 */
export type TakenHow = 'exact' | 'key' | 'shadow' | 'unavailable'
/** Why a take was rejected whatever its buckets hold. `blocked` takes precedence if both apply. */
export type SuspensionReason = 'paused' | 'blocked'
/**
 * Code QUOTA_EXCEEDED. `quota` is the requested quota that is exhausted. Older members omit it and `windowMs`.
 *
 * `reason` and `blockedMs` are present only during a pause or a block. `retryAfterMs` is then the time until both have
 * ended, `blockedMs` is the rest of the block alone or 0, and `remaining` is 0.
 */
export type ExceededFields = readonly [
  detail: string,
  retryAfterMs: number,
  remaining: number,
  limit: number,
  resetMs: number,
  quota?: string,
  windowMs?: number,
  reason?: SuspensionReason,
  blockedMs?: number,
]
/** take, code INVALID_ARGUMENT, if the cost exceeds `most`, the largest cost that the quota can ever admit. */
export type NeverFields = readonly [detail: string, retryAfterMs: number, cost: number, most: number]
/**
 * draw, code OK: the client's allotment of this quota from this member.
 *
 * - `granted`: cumulative over the allotment. All of it is valid for `validMs` from when the request was sent, less the
 *   allowance for clock drift.
 * - `retryAfterMs`: no more tokens are available before then.
 * - `limit`: the most that can ever be taken at once.
 * - `ahead`: how many tokens the client may prefetch. Older members omit it.
 * - `pollMs`: when a queued client should ask again. Members up to 0.2.0 omit it, and reject DrawRequest.waitMs.
 * - `stock`: in reply to DRAW_STOCK, how many tokens the client may keep. It returns the rest.
 * - `pausedMs`: present only while the quota or an ancestor is paused, and then positive. Nothing is granted, and the
 *   client has no place in the queue. For the sake of older clients, `retryAfterMs` equals `pausedMs`, `validMs` is 0
 *   and `shadow` is false. See the `paused` push for what a client must do.
 */
export type DrawnFields = readonly [
  allotmentId: number,
  granted: number,
  validMs: number,
  retryAfterMs: number,
  limit: number,
  shadow: boolean,
  whenUnavailable: WhenUnavailable,
  ahead?: number,
  pollMs?: number,
  stock?: number,
  pausedMs?: number,
]
/** poolSet, poolDelete, workerCordon and shardSizeSet, code OK. `version` is the pool's. */
export type PoolChangedFields = readonly [version: number, replayed: boolean]
/**
 * workerJoin and workerCheckIn, code OK. Times are as in GrantedFields. These requests fail with LEASE_HELD if another
 * process holds the ID, and with LEASE_LOST if the worker's grant has ended.
 */
export type WorkerFields = readonly [
  token: FencingToken,
  ttlMs: number,
  remainingMs: number,
  replayed: boolean,
  worker: string,
  stampMs: ClusterMs,
]
/** shardAssign and shardGet, code OK. An isolated pool orders the worker IDs by place, with '' for a vacancy. */
export type ShardFields = readonly [workers: readonly string[], version: number, flags: readonly ShardFlag[]]
/**
 * A way in which a shard is degraded.
 *
 * - `short`: it has fewer workers than the shard size.
 * - `uneven`: it is not balanced across zones, because a zone has too few workers.
 * - `vacant`: in an isolated pool, one of its places currently has no worker.
 */
export type ShardFlag = 'short' | 'uneven' | 'vacant'
/** A pool in a read reply. `spec` is encoded by poolFields. Members of 0.2.0 send nothing after it. */
export type PoolRow = readonly [
  name: string,
  epoch: number,
  version: number,
  up: number,
  down: number,
  waiting: number,
  forgotten: number,
  frozen: boolean,
  tenants: number,
  spec: readonly (string | number | null)[],
  routing?: readonly number[],
  cordoned?: number,
  sizedTenants?: number,
]
/** poolList, code OK. `next` is the last name on the page, or null on the last page. */
export type PoolListFields = readonly [pools: readonly PoolRow[], next: string | null]
/** shardFree, code OK: whether the tenant had a shard. */
export type FreedFields = readonly [freed: boolean]
/** poolWatch, code OK. Maps follow in separate frames (pool/frames.ts), which identify the pool by this epoch. */
export type PoolWatchFields = readonly [epoch: number]

/**
 * A quota in a read reply. `spec` is encoded by quotaFields. `pausedMs` includes its ancestors, and is omitted if 0.
 */
export type QuotaRow = readonly [
  name: string,
  version: number,
  available: number,
  outstanding: number,
  spec: readonly (string | number | boolean | null)[],
  pausedMs?: number,
]
/** quotaGet, code OK. */
export type QuotaGetFields = readonly [quota: QuotaRow]
/** quotaList, code OK. `next` is the last name on the page, or null on the last page. */
export type QuotaListFields = readonly [quotas: readonly QuotaRow[], next: string | null]
/** quotaTop, code OK: the busiest keys. Each `ratePerS` may be overestimated by up to `errorPerS`. */
export type QuotaTopFields = readonly [
  keys: readonly (readonly [key: string, ratePerS: number, errorPerS: number])[],
  totalPerS: number,
]
/** keyChange, code OK: the key's bucket after the change. `replayed` is true if the request was a duplicate. */
export type KeyChangedFields = readonly [remaining: number, limit: number, resetMs: number, replayed: boolean]
/** quotaPause and keyBlock, code OK: the time until takes are admitted again. For a pause, it includes ancestors. */
export type SuspendedFields = readonly [remainingMs: number, replayed: boolean]
/** unwatch, code OK, even if there was no such watch. */
export type UnwatchedFields = readonly []

export interface Reply {
  /** OK, OFFERED, QUEUED, or the wire number of an error. */
  readonly code: number
  readonly fields: readonly unknown[]
}
