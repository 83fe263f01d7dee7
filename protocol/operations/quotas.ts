/** Operations on quotas and their keys. */

import { listOf, nested, oneOf, optional, type ReplyOf, reply, skippable, value } from '../codec/reply.js'
import {
  ALLOWANCE_FORMAT,
  CONDITION_FORMAT,
  KEPT_PLANS_FORMAT,
  KEY_FORMAT,
  KEY_TAG_FORMAT,
  PENDING_PLAN_FORMAT,
  QUOTA_CONTROL_FORMAT,
  QUOTA_FORMAT,
  RESERVATION_FORMAT,
  USAGE_RECORD_FORMAT,
} from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { PERIODS } from '../quota/allowance.js'
import { CANCEL_RESULT, CANCELED_TAKES, checkCanceledTakes } from '../quota/cancel.js'
import { KEY_USAGE } from '../quota/key-usage.js'
import { LIMIT_STATE } from '../quota/limit-state.js'
import {
  checkQuotaKey,
  checkQuotaSpec,
  formatOfQuota,
  type QuotaSpec,
  quotaFields,
  quotaOfFields,
  type WhenUnavailable,
} from '../quota/spec.js'
import {
  checkReservable,
  readTake,
  TAKE,
  TAKE_OPTIONS,
  type TakeRequest,
  takeCount,
  takeFields,
} from '../quota/take.js'
import { checkInteger, checkVisible } from '../validate/checks.js'
import { CHANGED, DETAIL, EMPTY, GROUPS, IF_VERSION, LIMIT, NEXT, PAGE, REPLAYED, RETRY_AFTER_MS } from './common.js'
import {
  choice,
  composite,
  type Field,
  flag,
  integer,
  internal,
  NAME,
  natural,
  nullable,
  tagged,
  text,
  trailing,
  withDefault,
} from './fields.js'
import { command, query } from './operation.js'

const QUOTA_SPEC: Field<QuotaSpec> = {
  ...composite(checkQuotaSpec, {
    write: quotaFields,
    read(reader) {
      const { spec, end } = quotaOfFields(reader.fields, reader.at)
      reader.at = end
      return spec
    },
  }),
  formatOf: formatOfQuota,
}
const TAKE_REQUEST: Field<TakeRequest> = internal({ write: takeFields, read: readTake })
const CONDITION = trailing(IF_VERSION, { format: CONDITION_FORMAT })
export const KEY = text(`Rate-limit key, 1 to ${LIMITS.quotaKeyBytesMax} bytes of UTF-8`, checkQuotaKey)
const KEY_TAG_BYTES_MAX = 32
const DURATION_MS = integer(0, LIMITS.suspensionMsMax, 'How long to reject takes; 0 ends the pause or the block')

export const ADJUSTMENT_ID = text('A repeat with the same ID is not applied again', (id, name) =>
  checkVisible(id, name, LIMITS.changeNameBytesMax),
)
export const KEY_TAG = text(
  'Make the change only if this is still the `tag` from a read of the key. Otherwise it fails with 412 ' +
    'VERSION_CHANGED. A retry with the same Idempotency-Key is replayed',
  (tag, name) => checkVisible(tag, name, KEY_TAG_BYTES_MAX),
)
/** The condition of a change of one key, as the field with this number. */
export const ifKeyTag = (tag: number) => tagged(KEY_TAG, { tag, format: KEY_TAG_FORMAT })
/** The plan whose allowances an adjustment's reply shows. */
export const NAMED_PLAN = tagged(NAME, { tag: 1, format: ALLOWANCE_FORMAT })

/** Describes all of a key's limits together: `remaining` and `limit` are the smallest among them. */
export const BUCKET = {
  remaining: natural('Whole tokens left, as far as the responding member knows'),
  limit: natural('The most tokens that can be taken at once'),
  resetMs: natural('Time until the bucket is full again if nothing more is taken'),
}
/** The `windowMs` of the limit whose size is `limit`. */
const WINDOW_MS = optional(value<number>())
/**
 * Rates in the order of the spec, then the total if it has denied the take, then allowances, shortest period first.
 * Absent if that is only one rate.
 */
const EACH_LIMIT = skippable(listOf(LIMIT_STATE))
/** In reply to `withUsage`: a row for each period that the quota counts, whatever the key's plan. Absent if there is none. */
const CURRENT_USAGE = skippable(listOf(KEY_USAGE))
/** Present if the take has one item, with a key, and its quota fails open or is a shadow. */
const FAILS_OPEN = skippable(value<'allow'>())

/** The plan that a key changes to at its renewal. Null is the quota's own limits. */
export const PENDING_PLAN = reply({ plan: nullable(NAME), atMs: natural('Unix time of the change') })
/**
 * The plan that a key changes to at its renewal.
 *
 * - `plan`: The new plan, or null for the quota's own limits.
 * - `atMs`: The Unix time in milliseconds of the change.
 */
export type PendingPlan = ReplyOf<typeof PENDING_PLAN>

export const RESERVATION_ID = text('The ID of a reservation with a TTL', (id, name) =>
  checkVisible(id, name, LIMITS.reservationIdBytesMax),
)

/**
 * Why a take was admitted.
 *
 * - `exact`: the quota had enough tokens.
 * - `key`: the key's bucket had enough tokens.
 * - `shadow`: the take would have been denied, but the quota is in shadow mode.
 * - `unavailable`: the cluster could not decide, and `whenUnavailable` is `allow`.
 */
export type TakenHow = 'exact' | 'key' | 'shadow' | 'unavailable'

export const TAKEN = reply({
  /** Equals the cost, except in `upTo` mode. */
  taken: natural('Tokens taken'),
  ...BUCKET,
  how: oneOf<TakenHow>(
    ['exact', 'key', 'shadow', 'unavailable'],
    "Why it was admitted. `exact`: from the quota's tokens. `key`: from the key's tokens. `shadow`: the " +
      'quota never denies. `unavailable`: the cluster could not decide, and whenUnavailable is `allow`',
  ),
  /** The time until one more token is available. */
  nextMs: optional(value<number>()),
  windowMs: WINDOW_MS,
  /** Present if the quota is in shadow mode, also when it had the tokens. */
  shadow: skippable(value<true>()),
  limits: EACH_LIMIT,
  /** Present if the take was counted in calendar windows, also over a shadow quota's limit. Pass it to the settle. */
  takenAtMs: skippable(value<number>()),
  /** Present if the tokens count as reserved. The settle must then have `estimate`. */
  estimate: skippable(value<true>()),
  usage: CURRENT_USAGE,
  whenUnavailable: FAILS_OPEN,
  /** In reply to `withUsage`. */
  pendingPlan: skippable(nested(PENDING_PLAN)),
  /** Replaces `takenAtMs` and `estimate` for a take with `ttlMs`. Every settle or refund must have it. */
  reservation: optional(value<string>()),
})

/** Why a take was rejected whatever its buckets hold. `blocked` takes precedence if both apply. */
export type SuspensionReason = 'paused' | 'blocked'

/** Code QUOTA_EXCEEDED. During a pause or a block, `retryAfterMs` is the time until both end, and `remaining` is 0. */
export const EXCEEDED = reply({
  detail: DETAIL,
  retryAfterMs: RETRY_AFTER_MS,
  ...BUCKET,
  /** The requested quota that is exhausted. */
  quota: optional(NAME),
  windowMs: WINDOW_MS,
  reason: skippable(value<SuspensionReason>()),
  /** With `reason`: the rest of the block alone, or 0. */
  blockedMs: skippable(value<number>()),
  limits: EACH_LIMIT,
  usage: CURRENT_USAGE,
  whenUnavailable: FAILS_OPEN,
  /** In reply to `withUsage`. */
  pendingPlan: optional(nested(PENDING_PLAN)),
})

/** A key after a settle, a reset or a grant. */
export const ADJUSTED = reply({ ...BUCKET, replayed: REPLAYED, limits: EACH_LIMIT })

/** One result for each take of a `cancel`, in order. */
export const CANCELED = reply({ results: listOf(CANCEL_RESULT) })

/** The client's allotment of a quota from this member. */
export const DRAWN = reply({
  allotmentId: value<number>(),
  /** Cumulative over the allotment. */
  granted: value<number>(),
  /** How long all of it is valid, from when the request was sent, less the allowance for clock drift. */
  validMs: value<number>(),
  /** No more tokens are available before then. */
  retryAfterMs: value<number>(),
  /** The most that can ever be taken at once. */
  limit: value<number>(),
  shadow: value<boolean>(),
  whenUnavailable: value<WhenUnavailable>(),
  /** How many tokens the client may prefetch. */
  ahead: value<number>(),
  /** When a queued client should ask again. */
  pollMs: value<number>(),
  /** In reply to DRAW_BUFFER, how many tokens the client may keep in its prefetch buffer. It returns the rest. */
  stock: optional(value<number>()),
  /**
   * Present only while the quota or an ancestor is paused, and then positive. Nothing is granted, and the client has no
   * place in the queue. `retryAfterMs` equals it, `validMs` is 0 and `shadow` is false.
   * See the `paused` push for what a client must do.
   */
  pausedMs: optional(value<number>()),
})

/** The number of keys that have usage, an assigned plan, and an anchor. */
const KEY_RECORDS = reply({ usage: value<number>(), plans: value<number>(), anchors: value<number>() })
export type KeyRecords = ReplyOf<typeof KEY_RECORDS>

/** `records` counts what was erased or kept. It is absent if there was nothing, and in a replay. */
export const QUOTA_DELETED = reply({ ...CHANGED.fields, records: optional(nested(KEY_RECORDS)) })

/** The time until takes are admitted again. For a pause, it includes ancestors. */
export const SUSPENDED = reply({ remainingMs: value<number>(), replayed: REPLAYED })

/** `spec` is encoded by quotaFields. `pausedMs` includes the quota's ancestors, and is omitted if 0. */
const QUOTA_ROW = reply({
  name: NAME,
  version: value<number>(),
  available: value<number>(),
  outstanding: value<number>(),
  spec: value<readonly unknown[]>(),
  pausedMs: optional(value<number>()),
})

/** The recent use of a quota's total, in tokens per second. */
const TOTAL_USE = reply({
  limitPerS: value<number>(),
  admittedPerS: value<number>(),
  /** The keys that it has denied, or made wait, in the last 10 s. It may miss those that have had no tokens lately. */
  throttledKeys: value<number>(),
})
export type TotalUse = ReplyOf<typeof TOTAL_USE>

export type Taken = ReplyOf<typeof TAKEN>
export type Exceeded = ReplyOf<typeof EXCEEDED>
export type Adjusted = ReplyOf<typeof ADJUSTED>
export type Drawn = ReplyOf<typeof DRAWN>
export type QuotaRow = ReplyOf<typeof QUOTA_ROW>

/**
 * A draw's `waitMs` that means nothing is waiting: the client wants to hold `wanted` tokens in all for future tryTake
 * calls that cost up to `least`.
 */
export const DRAW_BUFFER = -1

const CHANGE = {
  reply: CHANGED,
  workClass: 'acquire',
  permissions: ['quota:set'],
  requestToken: 'beforeTrailing',
  sessions: true,
} as const
const CONTROL = {
  ...CHANGE,
  format: QUOTA_CONTROL_FORMAT,
  reply: SUSPENDED,
  // Not `quota:take`: with one request, any existing worker could stop every other for a month.
  permissions: ['quota:control'],
} as const
const USE = { workClass: 'acquire', servedBy: 'handler', paged: false } as const
const LISTING = { workClass: 'staleRead', permissions: ['quota:read'], paged: true } as const

export const QUOTA_OPS = {
  /** Creates a quota or replaces its spec, but for what `specAfterSet` keeps. It never adds tokens. */
  quotaSet: command(
    {
      ...CHANGE,
      number: 7,
      format: QUOTA_FORMAT,
      servedBy: 'handler',
      fields: {
        name: NAME,
        spec: QUOTA_SPEC,
        ifVersion: CONDITION,
        groups: GROUPS,
        /** The caller omitted `plans`, so `spec` has none. */
        keepPlans: tagged(flag('Keep the plans that the quota has'), {
          tag: 1,
          format: KEPT_PLANS_FORMAT,
          absent: false,
        }),
        /** Never logged. See `omitsRates`. */
        ratesOmitted: tagged(flag('A limit without rates has omitted them, and must not lose stored ones'), {
          tag: 2,
          format: ALLOWANCE_FORMAT,
          absent: false,
        }),
        /** Never logged. */
        perKeyOmitted: tagged(flag('The caller omitted perKey, and must not make a per-key quota shared'), {
          tag: 3,
          format: ALLOWANCE_FORMAT,
          absent: false,
        }),
        /** Never logged. It replaces `ratesOmitted`. See `omissionsOf`. */
        omitted: tagged(text('The limits that the caller omitted, and must not lift, separated by commas'), {
          tag: 4,
          format: ALLOWANCE_FORMAT,
        }),
      },
      growth: 'disk',
    },
    ({ spec, keepPlans }) => {
      if (keepPlans && Object.keys(spec.plans).length > 0)
        throw invalidArgument('keepPlans cannot be combined with plans')
    },
  ),
  /** Logged without `keepUsage`, it erases the records of the quota's keys, also those that an earlier delete has kept. */
  quotaDelete: command(
    {
      ...CHANGE,
      number: 8,
      format: QUOTA_FORMAT,
      servedBy: 'handler',
      fields: {
        name: NAME,
        ifVersion: CONDITION,
        groups: GROUPS,
        keepUsage: tagged(flag('Keep the usage, assigned plans and anchors of its keys'), {
          tag: 1,
          format: USAGE_RECORD_FORMAT,
          absent: false,
        }),
        /** Never logged. A member logs a session's delete with `keepUsage` unless it has this. */
        eraseUsage: tagged(flag('Erase the usage, assigned plans and anchors of its keys'), {
          tag: 2,
          format: USAGE_RECORD_FORMAT,
          absent: false,
        }),
      },
      reply: QUOTA_DELETED,
      growth: null,
    },
    ({ keepUsage, eraseUsage }) => {
      if (keepUsage && eraseUsage) throw invalidArgument('keepUsage cannot be combined with eraseUsage')
    },
  ),
  /** Assigns a plan to one key of a per-key quota. A null plan removes the assignment. */
  keyPlanSet: command({
    ...CHANGE,
    number: 33,
    format: KEY_FORMAT,
    servedBy: 'handler',
    permissions: ['quota:assign'],
    fields: {
      name: NAME,
      key: KEY,
      plan: withDefault(nullable(NAME), null),
      /** Set by the member if the key has a pending plan, which may apply by then, or with `ifTag`. */
      dateMs: tagged(natural("The date by the members' clocks"), { tag: 1, format: PENDING_PLAN_FORMAT }),
      ifTag: ifKeyTag(2),
    },
    growth: 'disk',
  }),
  /** Rejects all takes from a quota and its descendants for a time. It never shortens a pause that is in effect. */
  quotaPause: command({
    ...CONTROL,
    number: 35,
    fields: { name: NAME, durationMs: DURATION_MS },
    // A flood of takes must not delay the pause that would stop them.
    workClass: 'release',
    growth: null,
  }),
  /** Rejects all takes for one key of a per-key quota for a time. It never shortens a block that is in effect. */
  keyBlock: command({
    ...CONTROL,
    number: 36,
    fields: { name: NAME, key: KEY, durationMs: DURATION_MS },
    growth: 'disk',
  }),
  /** A take that waits first gets a QUEUED reply without fields. A later attempt of the same request replaces it. */
  take: query(
    {
      ...USE,
      number: 22,
      fields: { take: TAKE_REQUEST, ...TAKE_OPTIONS },
      reply: TAKEN,
      permissions: ['quota:take', 'quota:read'],
    },
    ({ take, waitMs, ttlMs }) => {
      if (ttlMs !== undefined) checkReservable(take)
      if (waitMs && (take.items.length > 1 || take.mode > TAKE.upTo))
        throw invalidArgument('waitMs must be 0 for a peek, or for a take from several quotas')
    },
  ),
  /**
   * Gives up takes whose admissions nobody will use. Each that was charged to allowances is refunded, and no later
   * attempt of it is charged. If any take needs a retry, the request fails with a retryable error, and can be repeated.
   */
  cancel: query(
    { ...USE, number: 77, fields: { takes: CANCELED_TAKES }, reply: CANCELED, permissions: ['quota:take'] },
    ({ takes }) => checkCanceledTakes(takes),
  ),
  /** Withdraws a waiting take of this connection. Unless its result precedes this reply, it gets none and takes nothing. */
  cancelTake: query({
    ...USE,
    number: 41,
    fields: {
      id: natural("The ID of the take's request"),
      timedOut: tagged(flag('Its wait has run out, so it counts as denied'), { tag: 1, format: QUOTA_FORMAT }),
    },
    reply: EMPTY,
    workClass: 'release',
    permissions: null,
    whileDraining: true,
  }),
  /** A client's prefetch of tokens from its member, with a cumulative usage report for its allotment. */
  draw: query(
    {
      ...USE,
      number: 23,
      fields: {
        quota: NAME,
        wanted: integer(0, LIMITS.quotaTokensMax, 'Tokens requested; 0 only reports usage'),
        least: natural('The smallest useful grant, at most `wanted`'),
        allotmentId: natural("The client's allotment, or 0 if it has none yet"),
        spent: natural('Tokens of the allotment that were admitted'),
        returned: natural('Tokens of the allotment that can no longer be spent'),
        /**
         * - Positive: a take waits up to this long for `least` tokens. The client joins or stays in the member's queue.
         * - 0: nothing is waiting, and the client leaves the queue.
         * - DRAW_BUFFER: the client asks to fill its prefetch buffer.
         * - Absent: a report, or a connection's first draw.
         */
        waitMs: trailing(integer(DRAW_BUFFER, Number.MAX_SAFE_INTEGER, 'How long a take waits'), {
          format: QUOTA_FORMAT,
        }),
        /** Takes that the client has decided since its last draw, for display only. */
        admitted: takeCount(1, 'Takes admitted'),
        denied: takeCount(2, 'Takes denied because the quota was exhausted or paused'),
        shadowDenied: takeCount(3, 'Takes admitted only because the quota is in shadow mode'),
        /** The client's queue for the quota, for display only. */
        waiting: takeCount(4, 'Takes that wait in the client'),
        waitedMs: tagged(natural('How long the oldest of them has waited'), { tag: 5, format: QUOTA_FORMAT }),
      },
      reply: DRAWN,
      permissions: ['quota:take'],
      // It may return tokens. The quota service decides when to stop granting them.
      whileDraining: true,
    },
    ({ least, wanted }) => checkInteger(least, 'least', 0, wanted),
  ),
  /**
   * Adjusts one key of a per-key quota: settles the actual cost of some work, or resets the key. A charge needs no
   * earlier take, may put the key in debt, and also applies during a pause or a block. A key that is mapped to another
   * quota has no bucket to adjust. The reply has the bucket after the change.
   */
  keyChange: query(
    {
      ...USE,
      number: 32,
      fields: {
        quota: NAME,
        key: KEY,
        /** Null resets the key to a full bucket. */
        tokens: nullable(integer(-LIMITS.quotaTokensMax, LIMITS.quotaTokensMax, 'Tokens to charge, or to refund')),
        request: ADJUSTMENT_ID,
        plan: NAMED_PLAN,
        /** From the reply to the take. Without it, a settle goes to the current windows of the key's allowances. */
        takenAtMs: tagged(integer(1, Number.MAX_SAFE_INTEGER, 'The takenAtMs of the take that is settled'), {
          tag: 2,
          format: ALLOWANCE_FORMAT,
        }),
        /** With `takenAtMs`, if the reply to the take had `estimate`. */
        estimate: tagged(integer(1, LIMITS.quotaTokensMax, 'The tokens that the take reserved'), {
          tag: 3,
          format: USAGE_RECORD_FORMAT,
        }),
        /** For a reset. */
        only: tagged(choice(['rates', ...PERIODS], 'Reset only the rates, or the usage of one period'), {
          tag: 4,
          format: USAGE_RECORD_FORMAT,
        }),
        /** From the reply to the take, in place of `takenAtMs` and `estimate`. */
        reservation: tagged(RESERVATION_ID, { tag: 5, format: RESERVATION_FORMAT }),
        keepRates: tagged(flag('Settle only the allowances, and leave the rates charged'), {
          tag: 6,
          format: ALLOWANCE_FORMAT,
        }),
        /** For a reset. */
        ifTag: ifKeyTag(7),
      },
      reply: ADJUSTED,
      permissions: ['quota:take', 'quota:set'],
    },
    ({ tokens, takenAtMs, estimate, only, reservation, ifTag }) => {
      if (ifTag !== undefined && tokens !== null) throw invalidArgument('ifTag applies to a reset, not to a settle')
      if (reservation !== undefined && (tokens === null || takenAtMs !== undefined))
        throw invalidArgument('reservation applies to a settle, and replaces takenAtMs')
      if (only !== undefined && tokens !== null) throw invalidArgument('only applies to a reset, not to a settle')
      if (estimate !== undefined && (tokens === null || takenAtMs === undefined))
        throw invalidArgument("estimate needs the takenAtMs of the take's reply")
    },
  ),
  quotaGet: query({
    number: 24,
    fields: { name: NAME },
    reply: reply({ quota: nested(QUOTA_ROW) }),
    workClass: 'read',
    permissions: ['quota:read'],
    servedBy: 'barrier',
    paged: false,
  }),
  quotaList: query({
    ...LISTING,
    number: 25,
    fields: PAGE,
    reply: reply({ quotas: listOf(QUOTA_ROW), next: NEXT }),
    servedBy: 'barrier',
  }),
  /** The busiest keys. Each `ratePerS` may be overestimated by up to `errorPerS`. */
  quotaTop: query({
    ...LISTING,
    number: 26,
    fields: { name: NAME, limit: LIMIT },
    reply: reply({
      keys: listOf(
        reply({
          key: KEY,
          ratePerS: value<number>(),
          errorPerS: value<number>(),
          /** Both are present if the quota has a total, and the leader has reported on the key. */
          admittedPerS: optional(value<number>()),
          throttled: optional(value<boolean>()),
        }),
      ),
      /** The demand of all keys. */
      totalPerS: value<number>(),
      /** Present if the quota has a total. */
      total: optional(nested(TOTAL_USE)),
    }),
    servedBy: 'member',
  }),
}
