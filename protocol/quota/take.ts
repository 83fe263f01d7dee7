/**
 * Takes, and their encoding in a request. `key` is null except for a per-key quota.
 *
 *   [mode, ...(quota, cost, key)], or if any item has a plan, [mode + 4, ...(quota, cost, key, plan)]
 */
import type { ArrayReader } from '../codec/array-reader.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { checkInteger } from '../validate/checks.js'
import { checkName } from '../validate/names.js'
import { checkCost, checkQuotaKey } from './spec.js'

/**
 * Take modes.
 *
 * - `all`: every item or none.
 * - `upTo`: as much of one item's cost as is available.
 * - `peek`: takes nothing, and reads the bucket. Fails with NO_QUORUM if it cannot be read.
 * - `check`: takes nothing, and replies as `all` would, so it also fails open. Requires CONTROLS_REVISION.
 */
export const TAKE = { all: 0, upTo: 1, peek: 2, check: 3 } as const
export type TakeMode = (typeof TAKE)[keyof typeof TAKE]

export interface TakeItem {
  readonly quota: string
  readonly cost: number
  readonly key: string | null
  /** The plan that limits the key. If absent, the request selects no plan. */
  readonly plan?: string
}

export interface TakeRequest {
  readonly mode: TakeMode
  readonly items: readonly TakeItem[]
  /** How long the take may wait for its tokens. Only for one item, in the modes `all` and `upTo`. */
  readonly waitMs?: number | undefined
  /** With `waitMs`: how long it has already waited elsewhere. A key's queue is ordered by age. */
  readonly ageMs?: number | undefined
  /** Its caller has given up, so it only finds out whether allowances were charged for an earlier attempt. */
  readonly abandoned?: boolean | undefined
  /** Its sender asks again if a denial's retry time is below this, so such a denial is not counted. */
  readonly retriesWithinMs?: number | undefined
  /** With a peek: how many takes of its key the sender has rejected by itself. For display only. */
  readonly denied?: number | undefined
  /** How many further takes of its key wait in the sender, behind this one. For display only. */
  readonly behind?: number | undefined
  /** Who takes turns for a shared quota with it; by default its session. Set by the member, and never sent. */
  readonly caller?: string
  /** Makes allowances charge it once, however often it is sent. Set by the member, and includes the principal. */
  readonly idempotencyKey?: string | undefined
  /** In a session, whose takes all have the same `idempotencyKey`: the ID of the request. */
  readonly requestId?: number
  /** The sender numbers its attempts, so attempt 1 is not a retry. Set by the member. */
  readonly countsAttempts?: boolean
  /** Called when a queued take is about to be served. It may still withdraw the take. Never sent either. */
  readonly onTurn?: () => void
}

/** The largest Leasehold-Waited-Ms. A take that has waited longer than a week keeps sending it. */
export const TAKE_AGE_MS_MAX = 604_800_000

/** The longest `waitMs` in a session, which is the longest delay of a timer. */
export const TAKE_WAIT_MS_MAX = 2 ** 31 - 1
/** A take with this `waitMs` is served if it is its turn, and otherwise denied. It gets no QUEUED reply. */
export const TAKE_WAIT_MS_MIN = 1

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

/** Validates one item of a take. Pass null for an absent `key` or `plan`. */
export function takeItem(quota: unknown, cost: unknown, key: unknown, plan: unknown = null): TakeItem {
  const item = {
    quota: checkName(quota, 'quota'),
    cost: checkCost(cost),
    key: key === null ? null : checkQuotaKey(key),
  }
  return plan === null ? item : { ...item, plan: checkName(plan, 'plan') }
}
