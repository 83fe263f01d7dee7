/**
 * Bodies of requests about quotas: the MessagePack arrays behind the headers, and their check.
 *
 *   quotaSet    [seq, lowest, knownMs, name, then the fields of the specification (spec.ts)]
 *   quotaDelete [seq, lowest, knownMs, name]
 *   take        [mode, then quota, cost, key of each]    (mode as in TAKE; key is null but for a perKey quota)
 *               [mode + 4, then quota, cost, key, plan of each]    (where any of them names one)
 *   draw        [quota, wanted, least, tab, spent, returned]    (tab 0: the client has none yet; it reports nothing then)
 *               [the same, then waitMs]    (only to a member whose replies have `pollMs`, see DrawnFields)
 *   keyChange   [quota, key, tokens, request]    (tokens below 0 go back; null: the key begins anew)
 *   quotaGet    [name]          quotaList [prefix, after, limit]          quotaTop [name, limit]
 */

import { LIMITS } from '../limits.js'
import { ProtocolError } from '../protocol-error.js'
import { checkCount, checkInteger, checkLimit, checkNatural, checkVisible } from '../validate/checks.js'
import { checkName } from '../validate/names.js'
import { checkCost, checkQuotaKey } from './spec.js'

/** Numbers on the wire. `all`: every item or none. `upTo`: of the one item, as much as there is. `peek`: takes nothing. */
export const TAKE = { all: 0, upTo: 1, peek: 2 } as const
export type TakeMode = (typeof TAKE)[keyof typeof TAKE]

export interface TakeItem {
  readonly quota: string
  readonly cost: number
  readonly key: string | null
  /** Under which the key has its limit; left out: the quota's own. */
  readonly plan?: string
}

export interface TakeRequest {
  readonly mode: TakeMode
  readonly items: readonly TakeItem[]
}

/** What a client asks of its member: more tokens, and a report of what became of those that it has. Cumulative since the tab was opened. */
export interface DrawRequest {
  readonly quota: string
  /** 0: it only reports. */
  readonly wanted: number
  /** Fewer are of no use to it yet. At most what is wanted. */
  readonly least: number
  readonly tab: number
  readonly spent: number
  readonly returned: number
  /**
   * Above 0: a take waits for `least` tokens, for this long at most, and the client joins the member's queue or keeps its place.
   * 0: nothing waits, and the client leaves the queue. DRAW_STOCK: it asks for a stock. Absent: a report, a connection's first draw,
   * or a client of 0.2.0 or earlier.
   */
  readonly waitMs?: number
}

/** In place of `waitMs`: nothing waits. The client wants to hold `wanted` tokens in all for future tryTake calls that cost up to `least`. */
export const DRAW_STOCK = -1

/** Puts right what was counted under a key of a perKey quota: once the cost of some work is known, or for a fresh start. */
export interface KeyChange {
  readonly quota: string
  readonly key: string
  /** So many were used beyond those that were taken; below 0: so many of them were not. Null: the key begins anew, with a full bucket. */
  readonly tokens: number | null
  /** The name of the request: whatever comes under it again is not executed again. */
  readonly request: string
}

export interface TopQuery {
  readonly name: string
  readonly limit: number
}

/** Added to the mode where items have plans. */
const PLANNED = 4

export function takeFields({ mode, items }: TakeRequest): readonly unknown[] {
  const planned = items.some(({ plan }) => plan !== undefined)
  const fields: unknown[] = [planned ? mode + PLANNED : mode]
  for (const { quota, cost, key, plan } of items) fields.push(quota, cost, key, ...(planned ? [plan ?? null] : []))
  return fields
}

export function parseTake(fields: readonly unknown[]): TakeRequest {
  const planned = typeof fields[0] === 'number' && fields[0] >= PLANNED
  const mode = checkInteger(planned ? (fields[0] as number) - PLANNED : fields[0], 'mode', TAKE.all, TAKE.peek)
  const width = planned ? 4 : 3
  const count = (fields.length - 1) / width
  if (!Number.isInteger(count) || count < 1 || count > LIMITS.takeItemsMax || (count > 1 && mode !== TAKE.all)) {
    throw new ProtocolError(
      'INVALID_ARGUMENT',
      `take has 1 to ${LIMITS.takeItemsMax} items, and one alone unless all are to be taken`,
    )
  }
  const items: TakeItem[] = []
  for (let at = 1; at < fields.length; at += width)
    items.push(takeItem(fields[at], fields[at + 1], fields[at + 2], planned ? fields[at + 3] : null))
  return { mode: mode as TakeMode, items }
}

/** `key` and `plan`: null where there is none. */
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
    tab: checkNatural(fields[3], 'tab'),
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
