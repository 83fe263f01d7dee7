/** Operations on the allowances of per-key quotas. Takes and settles reach them through `take` and `keyChange`. */
import { listOf, type ReplyOf, reply, value } from '../codec/reply.js'
import { ALLOWANCE_FORMAT, USAGE_REVERSAL_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidValue } from '../protocol-error.js'
import { ANCHOR_MAX, checkPeriod, PERIODS, type Period } from '../quota/allowance.js'
import { readUsageItem, type UsageItem, type WindowUsage, writeUsageItem } from '../quota/usage.js'
import { checkString } from '../validate/checks.js'
import { CHANGED, LIMIT, NEXT } from './common.js'
import { type Field, flag, integer, internal, NAME, natural, nullable, scalar, text, withDefault } from './fields.js'
import { command, query } from './operation.js'
import { ADJUSTED, ADJUSTMENT_ID, KEY, NAMED_PLAN } from './quotas.js'

function choice<const T extends string>(values: readonly T[], description: string): Field<T> {
  const schema = { anyOf: values.map((one) => ({ type: 'string', const: one })), description }
  return scalar(schema, (given, name) => {
    const found = values.find((one) => one === given)
    if (found === undefined) throw invalidValue(name, values.join(' or '), given)
    return found
  })
}

const PERIOD: Field<Period> = { ...choice(PERIODS, "An allowance's period"), check: checkPeriod }

/** One key's usage in one window. `plan` is the plan assigned to the key in the cluster, if any. */
export const KEY_USAGE = reply({
  key: KEY,
  per: PERIOD,
  startMs: natural('Unix time at which the window starts'),
  endMs: natural('Unix time at which the window ends'),
  used: natural('Tokens used in the window'),
  granted: natural('Extra tokens granted for the window'),
  plan: nullable(NAME),
})
export type KeyUsage = ReplyOf<typeof KEY_USAGE>

/**
 * The reply of the state machine to the member that logged a take or an adjustment. It is never sent to a client.
 *
 * - `done`: executed, now or (if `replayed`) by an earlier attempt.
 * - `denied`: the allowance of the item at index `item` has too few tokens.
 * - `outdated`: a quota or an anchor has changed since the command was prepared.
 * - `superseded`: a later attempt was denied, so this one must not be charged.
 * - `unknown`: the command has no items, and no earlier attempt was charged.
 */
export const USAGE_OUTCOME = reply({
  outcome: value<'done' | 'denied' | 'outdated' | 'superseded' | 'unknown'>(),
  replayed: value<boolean>(),
  taken: value<number>(),
  /** The date of the attempt that was charged. */
  atMs: value<number>(),
  item: value<number>(),
  /** Of that item, after the command. Empty for a replay. */
  usage: value<readonly WindowUsage[]>(),
})
export type UsageOutcome = ReplyOf<typeof USAGE_OUTCOME>

/** Two digests of a request's ID and parameters. `id` is 0 if the request has no ID. */
const FINGERPRINT = { id: natural('53 bits'), check: natural('30 more bits') }

const USAGE_ITEMS = internal<readonly UsageItem[]>({
  write: (items) => items.reduce<unknown[]>((out, item) => writeUsageItem(item, out), [items.length]),
  read: (reader) => reader.list(() => readUsageItem(reader)),
})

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
    fields: { ...FINGERPRINT, attempt: natural('Counts from 1'), items: USAGE_ITEMS },
  }),
  /** Settles a cost, resets the current windows, or grants extra tokens for them. */
  usageAdjust: command({
    ...LOGGED,
    number: 43,
    fields: {
      ...FINGERPRINT,
      kind: choice(['settle', 'reset', 'grant'], 'The adjustment'),
      /** For a grant: the only period that gets it. */
      per: nullable(PERIOD),
      takenAtMs: natural('For a settle: the date of its take, or 0 for the current windows'),
      item: internal<UsageItem>({ write: (item) => writeUsageItem(item, []), read: readUsageItem }),
    },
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
    permissions: ['quota:set'],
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
    },
    reply: ADJUSTED,
    workClass: 'acquire',
    permissions: ['quota:set'],
    servedBy: 'quotas',
    paged: false,
  }),
  /**
   * Lists usage by key. All pages of one listing show the same windows, even if a window ends meanwhile. A page may be
   * short or empty although `next` is not null. `limit` counts keys.
   */
  quotaUsage: query({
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
    },
    reply: reply({ usage: listOf(KEY_USAGE), next: NEXT }),
    workClass: 'staleRead',
    permissions: ['quota:read'],
    servedBy: 'barrier',
    paged: true,
  }),
}
