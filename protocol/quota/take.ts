/**
 * Takes: their fields, and their encoding in a request. TAKE_OPTIONS follow this array as tagged fields.
 *
 *   [mode, ...(quota, cost, key)], or if any item has a plan, [mode + 4, ...(quota, cost, key, plan)]
 */
import type { ArrayReader } from '../codec/array-reader.js'
import { KEY_FORMAT, QUOTA_FORMAT, RESERVATION_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import {
  choice,
  type Field,
  flag,
  integer,
  named,
  natural,
  nullable,
  tagged,
  text,
  trailing,
  withDefault,
} from '../operations/fields.js'
import type { ValuesOf } from '../operations/operation.js'
import { invalidArgument } from '../protocol-error.js'
import { checkInteger } from '../validate/checks.js'
import { checkName } from '../validate/names.js'
import { checkQuotaKey } from './spec.js'

/**
 * Take modes.
 *
 * - `all`: every item or none.
 * - `upTo`: as much of one item's cost as is available.
 * - `peek`: takes nothing, and reads the bucket. Fails with NO_QUORUM if it cannot be read.
 * - `check`: takes nothing, and replies as `all` would, so it also fails open.
 */
export const TAKE = { all: 0, upTo: 1, peek: 2, check: 3 } as const
export type TakeMode = (typeof TAKE)[keyof typeof TAKE]

/** The largest Leasehold-Waited-Ms. A take that has waited longer than a week keeps sending it. */
export const TAKE_AGE_MS_MAX = 604_800_000

/** The longest `waitMs` in a session, which is the longest delay of a timer. */
export const TAKE_WAIT_MS_MAX = 2 ** 31 - 1
/** A take with this `waitMs` is served if it is its turn, and otherwise denied. It gets no QUEUED reply. */
export const TAKE_WAIT_MS_MIN = 1

const KEY_RULE = `1 to ${LIMITS.quotaKeyBytesMax} bytes of UTF-8; required by per-key quotas, rejected by others`

/** What a take asks of one quota. */
export const TAKE_ITEM = {
  quota: named('The quota to take from'),
  cost: withDefault(
    integer(
      1,
      LIMITS.quotaTokensMax,
      "Tokens to take. A cost above a burst, or above a third of the total's burst, gets 400. A cost above " +
        "an allowance's limit gets 429, but waiting does not help",
    ),
    1,
  ),
  /** Null except for a per-key quota. */
  key: withDefault(nullable(text(`Rate-limit key, ${KEY_RULE}`, checkQuotaKey)), null),
  /** If absent, the request selects no plan. */
  plan: trailing(text("One of the quota's plans, which sets the limit for the key", checkName), { format: KEY_FORMAT }),
}

export type TakeItem = ValuesOf<typeof TAKE_ITEM>

const option = <T>(tag: number, field: Field<T>) => tagged(field, { tag, format: QUOTA_FORMAT })

/** An optional number of takes, for display only. */
export const takeCount = (tag: number, description: string) =>
  option(tag, integer(0, LIMITS.quotaTokensMax, description))

export const RESERVATION_TTL_MS = integer(
  LIMITS.reservationTtlMsMin,
  LIMITS.reservationTtlMsMax,
  "Reserve the tokens, and return them to the key's allowances after this time unless they are settled",
)

/** What a session may add to a take. A member rejects a request with an option that it does not know. Tag 3 is retired. */
export const TAKE_OPTIONS = {
  /** Only for one item, in the modes `all` and `upTo`. */
  waitMs: option(1, integer(0, TAKE_WAIT_MS_MAX, 'How long to wait for tokens')),
  /** With `waitMs`. A key's queue is ordered by age. */
  ageMs: option(2, natural('How long the take has already waited elsewhere')),
  /** Such a denial is not counted. */
  retriesWithinMs: option(4, natural('The sender asks again after a denial with a shorter retry time')),
  /** With a peek. */
  denied: takeCount(5, 'Takes of the key that the sender has rejected without a request'),
  behind: takeCount(6, 'Further takes of the key that wait in the sender, behind this one'),
  /** If the reply has `estimate`, the tokens count as reserved until they are settled. */
  estimate: option(7, flag('The cost is an estimate, which will be settled')),
  /** With a peek. */
  withUsage: option(8, flag("Include the key's usage in its current windows")),
  batched: takeCount(9, 'Further takes of the key whose tokens the cost includes'),
  /** Implies `estimate`. See `checkReservable`. */
  ttlMs: tagged(RESERVATION_TTL_MS, { tag: 10, format: RESERVATION_FORMAT }),
  /**
   * Implies `estimate`, and yields to `ttlMs`. It never fails a take: one that cannot have a TTL, or finds no room for
   * one, is a plain estimate. The reply has `reservation` if the member applied it.
   */
  defaultTtl: option(
    11,
    flag(
      'On a quota with allowances, reserve the tokens for 1 hour. If the memory for usage is full, the ' +
        'reservation never expires',
    ),
  ),
  /**
   * A quota with allowances rejects such a take as UNBILLABLE, except for `plan` if the key has an assigned plan.
   * Other quotas, and shadow quotas, ignore it.
   */
  unresolved: option(
    12,
    choice(
      ['key', 'plan'],
      "Middleware sends this if it could not determine the request's key or plan. A quota with allowances " +
        'then responds with 400 UNBILLABLE. It does not if it is a `shadow`, or if only the plan is unknown ' +
        'and the key has an assigned one',
    ),
  ),
}

type Declared = ValuesOf<typeof TAKE_OPTIONS>
type TakeOptions = { readonly [Name in keyof Declared]?: Declared[Name] | undefined }

export interface TakeRequest extends TakeOptions {
  readonly mode: TakeMode
  readonly items: readonly TakeItem[]
  /** Who takes turns for a shared quota with it; by default its session. Set by the member, and never sent. */
  readonly caller?: string
  /** Makes allowances charge it once, however often it is sent. Set by the member, and scoped to its sender. */
  readonly idempotencyKey?: string | undefined
  /** In a session, whose takes all have the same `idempotencyKey`: the ID of the request. */
  readonly requestId?: number
  /** The sender numbers its attempts, so attempt 1 is not a retry. Set by the member. */
  readonly countsAttempts?: boolean
  /** Replaces the item's key in the fingerprint, so that takes from alternative keys are charged once. Set by the member. */
  readonly fingerprintKey?: string | null | undefined
  /** A denial skips the read barrier that finds an earlier attempt, because a timeout would admit it. Set by the member. */
  readonly deniesAtOnce?: boolean
  /** A peek reads only the key's own limits. Set by the member. */
  readonly ignoresTotal?: boolean
  /** An admission of several items reports the balance of each. Set by the member. */
  readonly withBalances?: boolean
  /** Called when a queued take is about to be served. It may still withdraw the take. Never sent either. */
  readonly onTurn?: () => void
  /** Replaces 1 + `behind` in the waiting counts, for a take whose later requests update that. Never sent either. */
  readonly countWaiting?: () => number
}

/** The take of a session's request. It is one literal because a spread is several times slower. */
export function sessionTake(
  request: TakeOptions & { readonly take: TakeRequest },
  idempotencyKey: string,
  requestId: number,
): TakeRequest & Record<keyof TakeOptions, unknown> {
  return {
    mode: request.take.mode,
    items: request.take.items,
    waitMs: request.waitMs,
    ageMs: request.ageMs,
    retriesWithinMs: request.retriesWithinMs,
    denied: request.denied,
    behind: request.behind,
    estimate: request.estimate,
    withUsage: request.withUsage,
    batched: request.batched,
    ttlMs: request.ttlMs,
    defaultTtl: request.defaultTtl,
    unresolved: request.unresolved,
    idempotencyKey,
    requestId,
    countsAttempts: true,
  }
}

/** Throws ProtocolError INVALID_ARGUMENT unless the take can have `ttlMs`. */
export function checkReservable({ mode, items }: TakeRequest): void {
  if (mode > TAKE.upTo || items.length > 1 || items[0]!.key === null)
    throw invalidArgument('ttlMs needs a take from one per-key quota, with a key, and cannot be combined with peek')
}

/** Added to the mode if the items include plans. */
const WITH_PLANS = 4

export function takeFields({ mode, items }: TakeRequest): readonly unknown[] {
  const hasPlans = items.some(({ plan }) => plan !== undefined)
  const fields: unknown[] = [hasPlans ? mode + WITH_PLANS : mode]
  for (const { quota, cost, key, plan } of items) fields.push(quota, cost, key, ...(hasPlans ? [plan ?? null] : []))
  return fields
}

export function readTake(reader: ArrayReader): TakeRequest {
  const first = reader.next()
  const hasPlans = typeof first === 'number' && first >= WITH_PLANS
  const mode = checkInteger(hasPlans ? first - WITH_PLANS : first, 'mode', TAKE.all, TAKE.check)
  const count = reader.left / (hasPlans ? 4 : 3)
  if (!Number.isInteger(count) || count < 1 || count > LIMITS.takeItemsMax || (count > 1 && mode !== TAKE.all)) {
    throw invalidArgument(`take must have 1 to ${LIMITS.takeItemsMax} items, and exactly one for upTo, peek or check`)
  }
  const items: TakeItem[] = []
  while (reader.left > 0)
    items.push(takeItem(reader.next(), reader.next(), reader.next(), hasPlans ? reader.next() : null))
  return { mode: mode as TakeMode, items }
}

/** Validates the cost of a take. Whether it exceeds the quota's burst is checked later. */
export const checkCost = (value: unknown, field = 'cost'): number => TAKE_ITEM.cost.check(value, field)

/** Validates one item of a take. Pass null for an absent `key` or `plan`. */
export function takeItem(quota: unknown, cost: unknown, key: unknown, plan: unknown = null): TakeItem {
  const item: { -readonly [Name in keyof TakeItem]: TakeItem[Name] } = {
    quota: TAKE_ITEM.quota.check(quota, 'quota'),
    cost: TAKE_ITEM.cost.check(cost, 'cost'),
    key: TAKE_ITEM.key.check(key, 'key'),
  }
  if (plan !== null) item.plan = TAKE_ITEM.plan.check(plan, 'plan')
  return item
}
