/** Public option and result types for quotas. */

import type {
  Allowance,
  Bandwidth,
  Duration,
  KeyAssignment,
  KeyUsage,
  LimitState,
  PendingPlan,
  Period,
  PlanUsage,
  PlanUpdate as ProtocolPlanUpdate,
  QuotaUpdate as ProtocolQuotaUpdate,
  QuotaSpec,
  SuspensionReason,
  TakenHow,
} from '@leasehold/protocol'
import type { WaitOptions } from '../types.js'

/**
 * The result of `Quota.tryTake()`. The `reason` of a denial is one of:
 *
 * - `cold`: this process has too few tokens on hand and is drawing more. The quota may have room.
 * - `empty`: the quota is exhausted.
 * - `paused`: the quota or an ancestor is paused.
 * - `unavailable`: no member could decide, or the quota or client is closed.
 * - `notFound`: the quota does not exist.
 */
export type TryTakeResult =
  | {
      readonly ok: true
      /** Why the take was admitted: see {@link AdmissionBasis}. */
      readonly how: 'exact' | 'shadow' | 'unavailable'
    }
  | {
      readonly ok: false
      /** Why the take was denied, from the list above. */
      readonly reason: 'empty' | 'paused' | 'cold' | 'unavailable' | 'notFound'
      /** How long to wait before a retry. */
      readonly retryAfterMs: number
    }

/** Options of `Quota.take()`. `timeout` limits the wait for tokens, and may be `Infinity`. */
export interface TakeOptions extends AdmitOptions {
  /** The rate-limit key to take from, for a per-key quota. */
  readonly key?: string | undefined
  /**
   * Accepts fewer tokens than requested, but at least one.
   * @defaultValue `false`
   */
  readonly upTo?: boolean | undefined
}

/** The result of `Quota.take()`. */
export interface Taken {
  /** The number of tokens granted. Less than requested only with `upTo`. */
  readonly taken: number
  /** Why the take was admitted. */
  readonly how: AdmissionBasis
}

/**
 * Why a request was admitted.
 *
 * - `exact`: tokens were taken from the quota.
 * - `key`: tokens were taken from the key's bucket in a per-key quota.
 * - `shadow`: it would have been rejected, but the quota has `shadow: true`.
 * - `unavailable`: no member could decide, and the quota has `whenUnavailable: 'allow'`.
 */
export type AdmissionBasis = TakenHow

/** Counts of takes that were admitted without tokens, by {@link AdmissionBasis}. */
export interface QuotaCounts {
  /** Takes that were admitted only because the quota has `shadow: true`. */
  shadow: number
  /** Takes that were admitted without a decision, because the quota has `whenUnavailable: 'allow'`. */
  unavailable: number
}

/**
 * A member's decision, as returned by `admit()`, `check()` and `takeAll()`. With several limits, `remaining` and
 * `limit` are the smallest among them.
 *
 * If the quota's total denies a take, `limits` also has an exhausted rate named `total`, whose `resetMs` is the time
 * until a retry. Nothing else in a decision describes the total or other keys.
 */
export type Admission =
  | {
      readonly admitted: true
      /** The number of tokens granted. */
      readonly taken: number
      /** Tokens left in the bucket. */
      readonly remaining: number
      /** The bucket's size: the burst. */
      readonly limit: number
      /** Time until the bucket is full. */
      readonly resetMs: number
      /** Why the request was admitted. */
      readonly how: AdmissionBasis
      /** Time until the next token is added. */
      readonly nextMs?: number
      /** The time that an empty bucket takes to fill. */
      readonly windowMs?: number
      /** Present if the quota has `shadow: true`, also when it had the tokens. */
      readonly shadow?: true
      /** Each rate and allowance. Absent if the only limit is one rate. */
      readonly limits?: readonly LimitState[]
      /** Present if the take was counted in calendar windows: its Unix time in milliseconds, which selects them. */
      readonly takenAtMs?: number
    }
  | {
      readonly admitted: false
      /** How long to wait before a retry. */
      readonly retryAfterMs: number
      /** Tokens left in the bucket. */
      readonly remaining: number
      /** The bucket's size: the burst. */
      readonly limit: number
      /** Time until the bucket is full. */
      readonly resetMs: number
      /** The quota that is exhausted, among those requested. */
      readonly quota?: string
      /** The time that an empty bucket takes to fill. */
      readonly windowMs?: number
      /** Present if the quota is paused or the key is blocked. `retryAfterMs` is then the time until both have ended. */
      readonly reason?: SuspensionReason
      /** Present with `reason`: the rest of the key's block, or 0. */
      readonly blockedMs?: number
      /**
       * Each rate and allowance, and `total` if the quota's total denied the request. Those that ran out are `exhausted`.
       * Absent if that is only one rate.
       */
      readonly limits?: readonly LimitState[]
    }

/** Options of requests about a key, such as `getKey()`. */
export interface AdmitOptions extends WaitOptions {
  /**
   * Selects one of the quota's `plans` as the key's limit. A plan set with `setKeyPlan()` takes precedence.
   * @defaultValue the quota's own `bandwidths` and `allowances`
   */
  readonly plan?: string | undefined
}

/** Options of `admit()`. */
export interface WaitingAdmitOptions extends AdmitOptions {
  /**
   * Waits up to this long for the key's tokens, in one queue with `Quota.take()`. Needs a key, replaces `timeout`, and
   * may be `Infinity`.
   * @defaultValue a key with too few tokens is rejected at once
   */
  readonly wait?: Duration | undefined
}

/** The state of one key of a per-key quota. With several limits, `remaining` and `limit` are the smallest among them. */
export interface KeyInfo {
  /** Tokens left in the bucket. */
  readonly remaining: number
  /** The bucket's size: the burst. */
  readonly limit: number
  /** Time until the bucket is full. */
  readonly resetMs: number
  /** Each rate and allowance. Absent if the only limit is one rate. */
  readonly limits?: readonly LimitState[]
}

/** Options of `resetKey()`. `plan` only selects the limits that the result shows. */
export interface ResetOptions extends AdmitOptions {
  /**
   * Resets only the key's rates, or only its usage in one period.
   * @defaultValue the rates and every period
   */
  readonly only?: 'rates' | Period | undefined
}

/** Options of `setQuota()`. */
export interface QuotaChangeOptions extends WaitOptions {
  /**
   * Applies the change only if the quota has this version, and throws `VERSION_CHANGED` otherwise. 0 means that the
   * quota must not exist.
   */
  readonly ifVersion?: number | undefined
}

/** Options of `deleteQuota()`. */
export interface DeleteQuotaOptions extends QuotaChangeOptions {
  /**
   * Keeps the usage, assigned plans and anchors of its keys until their windows are dropped. They can still be listed,
   * open reservations can still be settled, and they apply again if the quota is created again. `false` erases them,
   * also those that an earlier delete has kept.
   * @defaultValue `true`
   */
  readonly keepUsage?: boolean | undefined
}

/** Options of `grantTokens()`. `plan` only selects the limits that the result shows. */
export interface GrantOptions extends AdmitOptions {
  /**
   * The allowance that gets the tokens.
   * @defaultValue all of them
   */
  readonly per?: Period | undefined
  /**
   * Identifies the grant, for example by a payment's ID: 1 to 255 visible ASCII characters. A repeat for the same key
   * within 7 days grants nothing, whichever process sends it.
   * @defaultValue each call is a new grant
   */
  readonly idempotencyKey?: string | undefined
}

/** The result of `grantTokens()`. */
export interface GrantResult extends KeyInfo {
  /** True if an earlier attempt, or an earlier call with this `idempotencyKey`, made the grant. */
  readonly replayed: boolean
}

/** Options of `setKeyPlan()`. */
export interface KeyPlanOptions extends WaitOptions {
  /**
   * Changes the plan when the key's allowance renews (protocol/spec/allowances.md#changing-a-plan-at-renewal). Until then
   * it is the key's `pendingPlan`. The plan that the key has now removes a pending one.
   * @defaultValue `false`
   */
  readonly atRenewal?: boolean | undefined
}

/** The result of `setKeyPlan()` with `atRenewal`. */
export interface KeyPlanResult {
  /** The plan that is assigned now, or null. */
  readonly plan: string | null
  /** The plan from the renewal on. Absent if the key keeps its plan. */
  readonly pendingPlan?: PendingPlan | undefined
  /** True if an earlier attempt of this call made the change. */
  readonly replayed: boolean
}

/** Options of `subscribe()`. */
export interface SubscribeOptions extends WaitOptions {
  /** One of the quota's `plans`, or null for its own limits. */
  readonly plan: string | null
  /**
   * Identifies the subscription, for example by a payment's ID: 1 to 255 visible ASCII characters. A repeat for the same
   * key within 28 days changes nothing, and returns the first result. With another plan, it throws `IDEMPOTENCY_MISMATCH`.
   * @defaultValue a call is a repeat if a subscription to the same plan started the key's current month
   */
  readonly idempotencyKey?: string | undefined
}

/** The result of `subscribe()`: the month that it started. */
export interface Subscription {
  /** The plan of the new month, or null for the quota's own limits. */
  readonly plan: string | null
  /** The day on which the key's months start. */
  readonly anchor: number
  /** The Unix time in milliseconds at which the month starts. It identifies the month's row of usage. */
  readonly startMs: number
  /** The Unix time in milliseconds at which the next month starts. */
  readonly endMs: number
  /** True if an earlier attempt or call made the subscription. */
  readonly replayed: boolean
}

/** A row of usage, as `listUsage()` and `getKey()` return it. A `plan` of null means the quota's own limits. */
export interface BillableUsage extends KeyUsage {
  /** The tokens to bill: `used` and `cleared`, without the estimates that have not been settled. */
  readonly billable: number
  /** The amounts and the `billable` tokens of each plan that takes were made under, most recent last. */
  readonly plans: readonly (PlanUsage & { readonly billable: number })[]
}

/** Options of `listUsage()`. */
export interface UsageListOptions extends WaitOptions {
  /**
   * Each key's current window, or the one before it.
   * @defaultValue `'current'`
   */
  readonly window?: 'current' | 'previous' | undefined
  /**
   * Instead of `window`, lists every window that ended at this time or later: a Date, or a Unix time in
   * milliseconds. A key may then have several rows for one period. Current windows are not listed.
   */
  readonly endedSince?: Date | number | undefined
  /** Lists only this key, in one page. */
  readonly key?: string | undefined
  /**
   * Lists only windows of this length.
   * @defaultValue every period that the quota counts
   */
  readonly per?: Period | undefined
  /** The `next` of the previous page. */
  readonly after?: string | undefined
  /**
   * Returns one page of at most this many keys: 1 to 1000.
   * @defaultValue all of them, read in pages, each within `timeout`
   */
  readonly limit?: number | undefined
}

/** The base type of {@link BillableUsagePage}, without `billable`. */
export interface UsagePage {
  /** One entry for each key and window. Empty only on the last page. */
  readonly usage: readonly KeyUsage[]
  /** Pass this as `after` to get the next page. Null on the last page. */
  readonly next: string | null
}

/** The result of `listUsage()`: everything, or with `limit` one page. */
export interface BillableUsagePage extends UsagePage {
  /** One row for each key and window. Empty only on the last page. */
  readonly usage: readonly BillableUsage[]
}

/** Options of `listAssignments()`. */
export interface AssignmentListOptions extends WaitOptions {
  /** The `next` of the previous page. */
  readonly after?: string | undefined
  /**
   * Returns one page of at most this many keys: 1 to 1000.
   * @defaultValue all of them, read in pages, each within `timeout`
   */
  readonly limit?: number | undefined
}

/** The result of `listAssignments()`: everything, or with `limit` one page. */
export interface AssignmentPage {
  /** The keys that have an assigned plan, a pending plan or an anchor. */
  readonly assignments: readonly KeyAssignment[]
  /** Pass this as `after` to get the next page. Null on the last page. */
  readonly next: string | null
  /** How many more keys can be assigned a plan, in all quotas together. */
  readonly plansLeft: number
  /** How many more keys can have an anchor, in all quotas together. */
  readonly anchorsLeft: number
}

/**
 * The limits and usage of a key. `remaining` is 0 during a block or a pause, and while the quota's total throttles the
 * key. If the total would deny the key, `limits` also has an exhausted rate named `total`.
 */
export interface KeyState extends KeyInfo {
  /** The rest of the key's block, or 0. */
  readonly blockedMs: number
  /**
   * The key's current window of each period that the quota counts, whichever plans its takes were made under. Absent if
   * the quota has no allowances.
   */
  readonly usage?: readonly KeyUsage[]
  /** The change of plan that `setKeyPlan()` with `atRenewal` has scheduled, if any. */
  readonly pendingPlan?: PendingPlan
}

/** The result of `getKey()`: a {@link KeyState} whose rows of usage have `billable`. */
export interface BillableKeyState extends KeyState {
  /** The key's current window of each period that the quota counts, under any plan. Absent if it has no allowances. */
  readonly usage?: readonly BillableUsage[]
}

/** Options of `check()`. */
export interface CheckOptions extends AdmitOptions {
  /**
   * The number of tokens to check for.
   * @defaultValue `1`
   */
  readonly cost?: number | undefined
}

/** Options of `Quota.reserve()`. */
export interface ReserveOptions extends AdmitOptions {
  /** The rate-limit key to charge. */
  readonly key: string
  /**
   * Returns the estimate to the key's allowances unless it is settled within this time: 1 s to 7 days. Rates get
   * nothing back. A late settle is still billed, even if other takes have spent the returned tokens. With `Infinity`, the
   * estimate stays charged until it is settled, or its window ends.
   * @defaultValue `'1h'`
   */
  readonly ttl?: Duration | undefined
}

/** One item of `takeAll()`. */
export interface QuotaItem {
  /** The name of the quota. */
  readonly quota: string
  /**
   * The number of tokens to take.
   * @defaultValue `1`
   */
  readonly cost?: number | undefined
  /** The rate-limit key, for a per-key quota. */
  readonly key?: string | null | undefined
  /** See {@link AdmitOptions.plan}. */
  readonly plan?: string | undefined
}

/**
 * A quota's specification for `setQuota()`. Most omitted fields get their defaults. If the quota already exists:
 *
 * - Omitted `plans`, `allowances`, `total` and `timeZone` are kept. To remove one of the first three, pass `plans: {}`,
 *   `allowances: []` or `total: null`.
 * - A specification that omits the quota's parent or its rates is refused. To remove them, pass `parent: null` or
 *   `rates: []`.
 * - A quota that is per-key must state `perKey` again.
 */
export interface QuotaSpecInput extends PlanInput, Optional<Omit<QuotaSpec, keyof PlanInput | 'plans' | 'total'>> {
  /**
   * Per-key quotas only: one rate for all keys together, such as `'1000/s'`, or `'1000/s:500'` for a burst of 500. Light
   * keys get all that they ask for, and heavy ones share the rest equally. The burst must be at least 10, and a take may
   * cost at most a third of it. With a total, the quota needs no rates or allowances. Null removes it.
   */
  readonly total?: string | BandwidthInput | null | undefined
  /**
   * Named alternative limits, for a per-key quota. A plan replaces both the rates and the allowances, so if the quota
   * has either kind, a new plan must state its own, which may be empty.
   */
  readonly plans?: Readonly<Record<string, PlanInput>> | undefined
}

/** The limits of a quota or a plan: at least one rate or allowance. A take must fit all of them. */
export interface PlanInput {
  /** Up to four rates with different periods, such as `'60/m'`, or `'60/m:10'` for a burst of 10. */
  readonly rates?: Rates | undefined
  /** The name of `rates` in results and in the HTTP API. Give only one of them. */
  readonly bandwidths?: readonly (BandwidthInput | `${number}/${string}`)[] | undefined
  /** Per-key quotas only: limits on each key's usage in calendar windows, such as `'1000/month'`, one per period. */
  readonly allowances?: readonly (Allowance | `${number}/${Period}`)[] | undefined
}

/** One rate such as `'60/m'`, or a list of rates. */
type Rates = `${number}/${string}` | readonly (BandwidthInput | `${number}/${string}`)[]

/** Changes to the limits of a quota or a plan. Limits with other periods are kept. */
export interface PlanUpdate extends ProtocolPlanUpdate {
  /**
   * Each replaces the rate with the same period, or is added. If it omits the burst, a custom burst is kept.
   * `bandwidths` is another name for it.
   */
  readonly rates?: Rates | undefined
  /** The periods of the rates to remove, such as `'m'` or `'10s'`. `removeBandwidths` is another name for it. */
  readonly removeRates?: string | readonly string[] | undefined
}

/**
 * Changes to a quota, for `updateQuota()`. Whatever is omitted or undefined keeps its value, so no default applies. For
 * example, `{ rates: '120/m', removeAllowances: ['day'], plans: { trial: null } }` replaces the rate per minute, and
 * removes an allowance and a plan.
 */
export interface QuotaUpdate extends PlanUpdate, Omit<ProtocolQuotaUpdate, 'total'> {
  /** See {@link QuotaSpecInput.total}. If it omits the burst, a custom burst of the same period is kept. Null removes it. */
  readonly total?: string | BandwidthInput | null | undefined
  /** Changes or adds these plans. Null removes one. */
  readonly plans?: Readonly<Record<string, PlanUpdate | null | undefined>> | undefined
}

/** A {@link QuotaSpecInput} whose limits all have `bandwidths`, written as objects. */
export interface QuotaInput extends QuotaSpecInput {
  /** The quota's rates. */
  readonly bandwidths: readonly BandwidthInput[]
  /** Its plans, each with its own `bandwidths`. */
  readonly plans?: Readonly<Record<string, PlanInput & { readonly bandwidths: readonly BandwidthInput[] }>> | undefined
}

type Optional<T> = { readonly [Key in keyof T]?: T[Key] | undefined }

/** A token bucket that refills by `tokens` every `perMs` and holds at most `burst`, which defaults to `tokens`. */
export type BandwidthInput = Omit<Bandwidth, 'burst'> & {
  /**
   * The bucket's size, and so the highest cost of one take.
   * @defaultValue the value of `tokens`
   */
  readonly burst?: number | undefined
}

/** A quota as `getQuota()` and `listQuotas()` return it. */
export interface QuotaInfo extends QuotaSpec {
  /** The name of the quota. */
  readonly name: string
  /** The rate that all keys share, such as `'1000/s'`, or `'1000/s:500'` with a burst. Absent if there is none. */
  readonly total?: string
  /** Increases with each change to the specification. */
  readonly version: number
  /** Tokens in the emptiest rate. 0 for a per-key quota. */
  readonly available: number
  /** Tokens that members and clients hold and have not yet reported as spent. */
  readonly outstanding: number
  /** The rest of its pause or an ancestor's, or 0. */
  readonly pausedMs: number
}

/** Options of `listQuotas()`. */
export interface QuotaListOptions extends WaitOptions {
  /** Lists only quotas whose names start with this. */
  readonly prefix?: string | undefined
  /** The `next` of the previous page. */
  readonly after?: string | undefined
  /**
   * Returns one page of at most this many entries: 1 to 1000.
   * @defaultValue all of them, read in pages, each within `timeout`
   */
  readonly limit?: number | undefined
}

/** The result of `listQuotas()`: everything, or with `limit` one page. */
export interface QuotaPage {
  /** The quotas, ordered by name. */
  readonly quotas: readonly QuotaInfo[]
  /** Pass this as `after` to get the next page. Null on the last page. */
  readonly next: string | null
}

/** Options of `topKeys()`. */
export interface TopKeysOptions extends WaitOptions {
  /**
   * The most keys to return: 1 to 1000.
   * @defaultValue `20`
   */
  readonly limit?: number | undefined
}

/** The result of `topKeys()`. */
export interface TopKeys {
  /** The busiest keys first. */
  readonly keys: readonly {
    /** The rate-limit key. */
    readonly key: string
    /**
     * The estimated tokens per second that the key asks for, whether admitted or not. It is a moving average with a
     * half-life of 30 s, so it halves every 30 s after a key stops.
     */
    readonly ratePerS: number
    /** The most by which `ratePerS` may be too high. */
    readonly errorPerS: number
    /** With a total, once the leader has reported on the key: the tokens per second that it gets. */
    readonly admittedPerS?: number
    /** With `admittedPerS`: whether the total has denied the key, or made it wait, in the last 10 s. */
    readonly throttled?: boolean
  }[]
  /** The tokens per second that all keys ask for. */
  readonly totalPerS: number
  /** The use of the quota's total. Absent if it has none. */
  readonly total?: {
    /** The total's rate, in tokens per second. */
    readonly limitPerS: number
    /** The tokens per second that all keys get, averaged over four times the total's fill time. */
    readonly admittedPerS: number
    /** The keys that it has denied, or made wait, in the last 10 s. It may miss those that have had no tokens lately. */
    readonly throttledKeys: number
  }
}
