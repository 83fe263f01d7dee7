/** Operations on the allowances of per-key quotas. Takes and settles reach them through `take` and `keyChange`. */

import { listOf, nested, optional, type ReplyOf, reply, skippable, value } from '../codec/reply.js'
import {
  ALLOWANCE_FORMAT,
  BILLED_SETTLE_FORMAT,
  PENDING_PLAN_FORMAT,
  RESERVATION_FORMAT,
  SUBSCRIPTION_FORMAT,
  USAGE_RECORD_FORMAT,
  USAGE_REVERSAL_FORMAT,
} from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { ANCHOR_MAX, checkPeriod, PERIODS, type Period } from '../quota/allowance.js'
import { KEY_USAGE } from '../quota/key-usage.js'
import { RESERVATION_TTL_MS } from '../quota/take.js'
import { readUsageItem, type UsageItem, type WindowUsage, writeUsageItem } from '../quota/usage.js'
import { checkString } from '../validate/checks.js'
import { CHANGED, LIMIT, NEXT, REPLAYED } from './common.js'
import {
  choice,
  type Field,
  flag,
  integer,
  internal,
  NAME,
  natural,
  nullable,
  tagged,
  text,
  withDefault,
} from './fields.js'
import { command, query } from './operation.js'
import { ADJUSTED, ADJUSTMENT_ID, ifKeyTag, KEY, NAMED_PLAN, PENDING_PLAN, type PendingPlan } from './quotas.js'

const PERIOD: Field<Period> = { ...choice(PERIODS, "An allowance's period"), check: checkPeriod }

/** What is assigned to one key in the cluster. */
const KEY_ASSIGNMENT = reply({
  key: KEY,
  plan: nullable(NAME),
  anchor: value<number | null>(),
  pendingPlan: optional(nested(PENDING_PLAN)),
})
/**
 * What is assigned to one key.
 *
 * - `key`: The rate-limit key.
 * - `plan`: Its assigned plan, or null.
 * - `anchor`: The day on which its months start, or null if it has no anchor.
 * - `pendingPlan`: The change of plan at its renewal, if one is pending.
 */
export type KeyAssignment = ReplyOf<typeof KEY_ASSIGNMENT>

const ASSIGNMENTS_PAGE = reply({
  assignments: listOf(KEY_ASSIGNMENT),
  next: NEXT,
  plansLeft: natural('How many more keys can be assigned a plan, in all quotas together'),
  anchorsLeft: natural('How many more keys can have an anchor, in all quotas together'),
})
export type AssignmentsPage = ReplyOf<typeof ASSIGNMENTS_PAGE>

/** A key's assigned plan now, and from its renewal on. */
export interface AssignedPlans {
  readonly plan: string | null
  readonly pendingPlan?: PendingPlan | undefined
}

/** What a settle needs to know of a reservation with a TTL, which has no row once it has expired. */
export interface ReservationRef {
  readonly id: number
  /** In cluster time. */
  readonly expiresMs: number
  /** The plan under which it was counted. */
  readonly plan: string | null
  /** The periods in which it was counted, as bits in the order of PERIODS. */
  readonly periods: number
}

/**
 * The reply of the state machine to the member that logged a change of usage. It is never sent to a client.
 *
 * - `done`: executed, now or (if `replayed`) by an earlier attempt.
 * - `denied`: the allowance of the item at index `item` has too few tokens, or a subscription has no room.
 * - `outdated`: a quota or an anchor has changed since the command was prepared, or it needs a later date.
 * - `superseded`: a later attempt was denied, so this one must not be charged. For the refund of an abandoned attempt:
 *   another one may have been admitted, so nothing was refunded. For the settle of a reservation: it was settled before.
 * - `unknown`: the command has no items, and no earlier attempt was charged.
 */
export const USAGE_OUTCOME = reply({
  outcome: value<'done' | 'denied' | 'outdated' | 'superseded' | 'unknown'>(),
  replayed: value<boolean>(),
  taken: value<number>(),
  /** The take's `takenAtMs`: the date of the attempt that was charged, or just after the key's last reset or change of plan. */
  atMs: value<number>(),
  /** Whether the tokens count as reserved. */
  estimate: value<boolean>(),
  item: value<number>(),
  /** Of that item, after the command. Empty for a replay. */
  usage: value<readonly WindowUsage[]>(),
  /** The month that a subscription started. */
  month: skippable(value<Pick<Subscribed, 'anchor' | 'startMs' | 'endMs'>>()),
  /** Of a take with `ttlMs`. */
  reservation: skippable(value<ReservationRef>()),
  /** After a `usagePlanSchedule`. */
  plans: optional(value<AssignedPlans>()),
})
export type UsageOutcome = ReplyOf<typeof USAGE_OUTCOME>

/** The month that a subscription started. A replay returns the same, whatever has changed since. */
export const SUBSCRIBED = reply({
  plan: nullable(NAME),
  anchor: value<number>(),
  startMs: natural('Unix time at which the month starts'),
  endMs: natural('Unix time at which the next month starts'),
  replayed: REPLAYED,
})
export type Subscribed = ReplyOf<typeof SUBSCRIBED>

export const PLAN_SCHEDULED = reply({
  plan: nullable(NAME),
  replayed: REPLAYED,
  pendingPlan: optional(nested(PENDING_PLAN)),
})
export type PlanScheduled = ReplyOf<typeof PLAN_SCHEDULED>

/** Precedes the caller's idempotency key in the `request` of a `keySubscribe`. */
export const SUBSCRIPTION_ID_PREFIX = 'subscribe:'

/** Two digests of a request's ID and parameters. `id` is 0 if the request has no ID. */
const FINGERPRINT = { id: natural('53 bits'), check: natural('30 more bits') }

const USAGE_ITEM = internal<UsageItem>({ write: (item) => writeUsageItem(item, []), read: readUsageItem })
const USAGE_ITEMS = internal<readonly UsageItem[]>({
  write: (items) => items.reduce<unknown[]>((out, item) => writeUsageItem(item, out), [items.length]),
  read: (reader) => reader.list(() => readUsageItem(reader)),
})

const recorded = <T>(tag: number, field: Field<T>) => tagged(field, { tag, format: USAGE_RECORD_FORMAT })
const reserving = <T>(tag: number, field: Field<T>) => tagged(field, { tag, format: RESERVATION_FORMAT })

/** Members log these for requests that they have authorized. */
const LOGGED = {
  format: ALLOWANCE_FORMAT,
  reply: USAGE_OUTCOME,
  workClass: 'acquire',
  permissions: ['quota:take'],
  requestToken: null,
  growth: 'disk',
  sessions: false,
} as const

const LISTING = { workClass: 'staleRead', permissions: ['quota:read'], servedBy: 'barrier', paged: true } as const

export const ALLOWANCE_OPS = {
  /**
   * Charges all items or none. Without items, it only looks for an earlier attempt. If `attempt` is above 1 and nothing
   * is charged, earlier attempts that are still on their way will not be charged either.
   */
  usageTake: command({
    ...LOGGED,
    number: 42,
    fields: {
      ...FINGERPRINT,
      attempt: natural('Counts from 1'),
      upTo: flag('Take as much of the cost as is left'),
      items: USAGE_ITEMS,
      estimate: recorded(1, flag('The tokens count as reserved until they are settled')),
      /** With `estimate` and one item. */
      ttlMs: reserving(2, RESERVATION_TTL_MS),
    },
  }),
  /**
   * Takes back what a `usageTake` with these fields charged, and forgets its fingerprint. If that take has been replayed
   * to another attempt, its usage stands, and the reply is a replay too.
   */
  usageReverse: command({
    ...LOGGED,
    number: 49,
    format: USAGE_REVERSAL_FORMAT,
    fields: {
      ...FINGERPRINT,
      attempt: natural('Counts from 1'),
      takenAtMs: natural("The `atMs` of the take's outcome"),
      estimate: flag("The `estimate` of the take's outcome"),
      items: USAGE_ITEMS,
    },
  }),
  /** Settles a cost, resets the current windows, or grants extra tokens for them. */
  usageAdjust: command({
    ...LOGGED,
    number: 43,
    fields: {
      ...FINGERPRINT,
      kind: choice(['settle', 'reset', 'grant'], 'The adjustment'),
      /** For a grant, or from USAGE_RECORD_FORMAT a reset: the only period that it applies to. */
      per: nullable(PERIOD),
      takenAtMs: natural('For a settle: the date of its take, or 0 for the current windows'),
      item: USAGE_ITEM,
      /** For a settle with `takenAtMs`. */
      estimate: recorded(1, natural('The tokens that its take reserved')),
      /** The fingerprint of a take, if this refunds one abandoned attempt of it. The last such refund is executed. */
      takeId: recorded(2, FINGERPRINT.id),
      takeCheck: recorded(3, FINGERPRINT.check),
      /** The `ReservationRef` of a settle with `estimate`. A null plan is omitted. */
      reservationId: reserving(4, natural('The ID of the reservation')),
      expiresMs: reserving(5, natural('When it expires')),
      countedPlan: reserving(6, NAME),
      periods: reserving(7, natural('Its periods')),
      /**
       * For a caller's settle with `takenAtMs`, which fails with USAGE_DROPPED if no window would bill it. A `charge` has
       * no take, so it opens its item's windows, which are those of `takenAtMs`.
       */
      bills: tagged(choice(['take', 'charge'], 'What it bills'), { tag: 8, format: BILLED_SETTLE_FORMAT }),
      /** For a grant or a reset. */
      ifTag: ifKeyTag(9),
    },
  }),
  /** Executes a `keySubscribe`. The item has the new plan and anchor, and one window: the month that starts today. */
  usageSubscribe: command({
    ...LOGGED,
    number: 52,
    format: SUBSCRIPTION_FORMAT,
    permissions: ['quota:assign'],
    fields: {
      id: FINGERPRINT.id,
      hasIdempotencyKey: flag('The caller chose the ID'),
      hasRoom: flag('The usage budget allows another month. Otherwise only a repeat succeeds'),
      item: USAGE_ITEM,
    },
  }),
  /** Executes a `keyPlanSchedule`. The item has the new plan, and one window, which ends at the renewal. */
  usagePlanSchedule: command({
    ...LOGGED,
    number: 57,
    format: PENDING_PLAN_FORMAT,
    permissions: ['quota:assign'],
    fields: { ...FINGERPRINT, item: USAGE_ITEM, ifTag: ifKeyTag(1) },
  }),
  /** Sets the day on which a key's months start, from the end of its current month. Null removes the anchor. */
  keyAnchorSet: command({
    number: 44,
    format: ALLOWANCE_FORMAT,
    fields: {
      name: NAME,
      key: KEY,
      anchor: withDefault(nullable(integer(1, ANCHOR_MAX, 'Day of the month; shorter months use their last')), null),
    },
    reply: CHANGED,
    workClass: 'acquire',
    permissions: ['quota:assign'],
    requestToken: 'beforeTrailing',
    growth: 'disk',
    sessions: true,
  }),
  /** Adds tokens to a key's allowances until their current windows end. A negative number takes granted tokens back. */
  keyGrant: query({
    number: 45,
    fields: {
      quota: NAME,
      key: KEY,
      tokens: integer(-LIMITS.allowanceTokensMax, LIMITS.allowanceTokensMax, 'Extra tokens'),
      /** Null grants them in every period that the quota counts. */
      per: withDefault(nullable(PERIOD), null),
      request: ADJUSTMENT_ID,
      plan: NAMED_PLAN,
      ifTag: ifKeyTag(2),
    },
    reply: ADJUSTED,
    workClass: 'acquire',
    permissions: ['quota:assign'],
    servedBy: 'handler',
    paged: false,
  }),
  /**
   * Ends a key's month now, and starts one under `plan`, anchored on today. Null is the quota's own limits. `request` is
   * random unless the caller gave an idempotency key.
   */
  keySubscribe: query({
    number: 51,
    fields: { quota: NAME, key: KEY, plan: nullable(NAME), request: ADJUSTMENT_ID },
    reply: SUBSCRIBED,
    workClass: 'acquire',
    permissions: ['quota:assign'],
    servedBy: 'handler',
    paged: false,
  }),
  /**
   * Changes a key's plan at its renewal (see `UsageLog.prepareRenewal`). Null removes the assignment then.
   * The plan that the key has now removes its pending plan.
   */
  keyPlanSchedule: query({
    number: 56,
    fields: { quota: NAME, key: KEY, plan: nullable(NAME), request: ADJUSTMENT_ID, ifTag: ifKeyTag(1) },
    reply: PLAN_SCHEDULED,
    workClass: 'acquire',
    permissions: ['quota:assign'],
    servedBy: 'handler',
    paged: false,
  }),
  /**
   * Lists usage by key. All pages of one listing show the same windows, even if a window ends meanwhile. A page may be
   * short or empty although `next` is not null. `limit` counts keys.
   */
  quotaUsage: query(
    {
      number: 46,
      fields: {
        name: NAME,
        window: withDefault(choice(['current', 'previous'], "Each key's current window, or the one before"), 'current'),
        /** Null lists every period. */
        per: withDefault(nullable(PERIOD), null),
        after: withDefault(
          nullable(
            text('The `next` of the previous page', (cursor, name) =>
              checkString(cursor, name, 2 * LIMITS.quotaKeyBytesMax),
            ),
          ),
          null,
        ),
        limit: LIMIT,
        /** Replaces `window`. */
        endedSinceMs: tagged(natural('List every window that ended at this Unix time or later'), {
          tag: 1,
          format: ALLOWANCE_FORMAT,
        }),
        /** List only this key. */
        key: tagged(KEY, {
          tag: 2,
          format: ALLOWANCE_FORMAT,
        }),
      },
      reply: reply({ usage: listOf(KEY_USAGE), next: NEXT }),
      ...LISTING,
    },
    ({ key, after }) => {
      if (key !== undefined && after !== null)
        throw invalidArgument('after cannot be combined with key, which has one page')
    },
  ),
  /** Lists the keys that have an assigned plan or an anchor, in order. */
  keyAssignments: query({
    number: 50,
    fields: { name: NAME, after: withDefault(nullable(KEY), null), limit: LIMIT },
    reply: ASSIGNMENTS_PAGE,
    ...LISTING,
  }),
}
