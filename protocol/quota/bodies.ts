/**
 * Bodies of quota requests, and their validation. Each is the MessagePack array that follows the request header.
 *
 *   quotaSet    [seq, lowest, knownMs, name, ...spec (spec.ts)]
 *   quotaDelete [seq, lowest, knownMs, name]
 *   quotaPause  [seq, lowest, knownMs, name, durationMs]       0 resumes. Requires CONTROLS_REVISION
 *   keyBlock    [seq, lowest, knownMs, name, key, durationMs]  0 unblocks. Requires CONTROLS_REVISION
 *   take        [mode, ...(quota, cost, key)]                  see TAKE; key is null except for a per-key quota
 *               [mode + 4, ...(quota, cost, key, plan)]        if any item has a plan
 *   draw        [quota, wanted, least, allotmentId, spent, returned]   allotmentId is 0 if there is none yet
 *               [...the same, waitMs]                          only if the member sends `pollMs`, see DrawnFields
 *   keyChange   [quota, key, tokens, request]                  negative tokens are refunded; null resets the key
 *   quotaGet    [name]          quotaList [prefix, after, limit]          quotaTop [name, limit]
 */

import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { checkCount, checkInteger, checkLimit, checkNatural, checkVisible } from '../validate/checks.js'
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
}

/** A client's prefetch of quota tokens from its member, with a cumulative usage report for its allotment. */
export interface DrawRequest {
  readonly quota: string
  /** Tokens requested. 0 only reports usage. */
  readonly wanted: number
  /** The smallest useful grant. At most `wanted`. */
  readonly least: number
  /** ID of the client's allotment, or 0 if it has none yet. */
  readonly allotmentId: number
  readonly spent: number
  readonly returned: number
  /**
   * - Positive: a take waits up to this long for `least` tokens. The client joins or stays in the member's queue.
   * - 0: nothing is waiting, and the client leaves the queue.
   * - DRAW_STOCK: the client asks for a stock.
   * - Absent: a report, a connection's first draw, or a client of 0.2.0 or earlier.
   */
  readonly waitMs?: number
}

/**
 * A `waitMs` that means nothing is waiting: the client wants to hold `wanted` tokens in all for future tryTake calls
 * that cost up to `least`.
 */
export const DRAW_STOCK = -1

/**
 * Adjusts one key of a per-key quota: settles the actual cost of some work, or resets the key. A charge needs no
 * earlier take, may put the key in debt, and also applies during a pause or a block. A key that is mapped to another
 * quota has no bucket to adjust.
 */
export interface KeyChange {
  readonly quota: string
  readonly key: string
  /** Extra tokens to charge, or to refund if negative. Null resets the key to a full bucket. */
  readonly tokens: number | null
  /** The request's ID. A repeat with the same ID is not applied again. */
  readonly request: string
}

export interface TopQuery {
  readonly name: string
  readonly limit: number
}

/** Added to the mode if the items include plans. */
const WITH_PLANS = 4

export function takeFields({ mode, items }: TakeRequest): readonly unknown[] {
  const hasPlans = items.some(({ plan }) => plan !== undefined)
  const fields: unknown[] = [hasPlans ? mode + WITH_PLANS : mode]
  for (const { quota, cost, key, plan } of items) fields.push(quota, cost, key, ...(hasPlans ? [plan ?? null] : []))
  return fields
}

export function parseTake(fields: readonly unknown[]): TakeRequest {
  const hasPlans = typeof fields[0] === 'number' && fields[0] >= WITH_PLANS
  const mode = checkInteger(hasPlans ? (fields[0] as number) - WITH_PLANS : fields[0], 'mode', TAKE.all, TAKE.check)
  const width = hasPlans ? 4 : 3
  const count = (fields.length - 1) / width
  if (!Number.isInteger(count) || count < 1 || count > LIMITS.takeItemsMax || (count > 1 && mode !== TAKE.all)) {
    throw invalidArgument(`take must have 1 to ${LIMITS.takeItemsMax} items, and exactly one for upTo, peek or check`)
  }
  const items: TakeItem[] = []
  for (let at = 1; at < fields.length; at += width)
    items.push(takeItem(fields[at], fields[at + 1], fields[at + 2], hasPlans ? fields[at + 3] : null))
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

export function parseDraw(fields: readonly unknown[]): DrawRequest {
  if (fields.length !== 7) checkCount(fields, 6, 'draw')
  const wanted = checkInteger(fields[1], 'wanted', 0, LIMITS.quotaTokensMax)
  return {
    quota: checkName(fields[0], 'quota'),
    wanted,
    least: checkInteger(fields[2], 'least', 0, wanted),
    allotmentId: checkNatural(fields[3], 'allotmentId'),
    spent: checkNatural(fields[4], 'spent'),
    returned: checkNatural(fields[5], 'returned'),
    ...(fields.length === 7 && { waitMs: checkInteger(fields[6], 'waitMs', DRAW_STOCK, Number.MAX_SAFE_INTEGER) }),
  }
}

export function parseKeyChange(fields: readonly unknown[]): KeyChange {
  checkCount(fields, 4, 'keyChange')
  const [quota, key, tokens, request] = fields
  return {
    quota: checkName(quota, 'quota'),
    key: checkQuotaKey(key),
    tokens: tokens === null ? null : checkInteger(tokens, 'tokens', -LIMITS.quotaTokensMax, LIMITS.quotaTokensMax),
    request: checkVisible(request, 'request', LIMITS.changeNameBytesMax),
  }
}

export function parseTop(fields: readonly unknown[]): TopQuery {
  checkCount(fields, 2, 'quotaTop')
  return { name: checkName(fields[0], 'name'), limit: checkLimit(fields[1]) }
}
