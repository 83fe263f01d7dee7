/**
 * Quota requests that a member decides, one round trip each: takes, including per-key takes, and adjustments to a key's
 * bucket (settle and reset).
 */

import {
  checkName,
  checkQuotaKey,
  ERRORS,
  type ExceededFields,
  type KeyChangedFields,
  OK,
  OP,
  type TakeMode,
  type TakenFields,
  takeFields,
  takeItem,
} from '@leasehold/protocol'
import { checked } from '../errors.js'
import type { RpcDeps } from '../rpc/call-options.js'
import { expectOk, outcomeError, type RequestDeps, type RequestOptions, sendRequest } from '../rpc/request.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import type { Admission, KeyInfo, QuotaItem } from './types.js'

const ITEM_OPTIONS: KnownOptions<QuotaItem> = { quota: true, cost: true, key: true, plan: true }

/** Takes from all `items` or from none. `peek` and `check` only read. Exhaustion is a result, not an error. */
export function sendTake(
  deps: RpcDeps,
  mode: TakeMode,
  items: readonly QuotaItem[],
  options: RequestOptions,
): Promise<Admission> {
  const body = checked(() => {
    const checkedItems = items.map((item) => {
      checkOptionNames(deps, 'a take', item, ITEM_OPTIONS)
      const { quota, cost = 1, key = null, plan = null } = item
      return takeItem(quota, cost, key, plan)
    })
    return takeFields({ mode, items: checkedItems })
  })
  const read = (code: number, fields: readonly unknown[]): Admission => {
    if (code === OK) {
      const [taken, remaining, limit, resetMs, how, nextMs, windowMs, shadow] = fields as TakenFields
      const optional = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
      return { admitted: true, taken, remaining, limit, resetMs, how, ...optional, ...(shadow && { shadow }) }
    }
    if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
    const [, retryAfterMs, remaining, limit, resetMs, quota, windowMs, reason, blockedMs = 0] = fields as ExceededFields
    const optional = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
    const suspension = reason !== undefined && { reason, blockedMs }
    return { admitted: false, retryAfterMs, remaining, limit, resetMs, ...optional, ...suspension }
  }
  return sendRequest(deps, { op: OP.take, body: () => body, read }, options)
}

/** The tokens that an admission cost: none if it was admitted by `shadow` or `whenUnavailable: 'allow'`. */
export function chargedTokens({ how, taken }: Extract<Admission, { admitted: true }>): number {
  return how === 'key' || how === 'exact' ? taken : 0
}

/** Returns a unique id for an adjustment, so that the cluster applies it once however often it is sent. */
export function newAdjustmentId({ session }: RequestDeps): string {
  const seq = session.nextSeq()
  // Only the number is needed. Members deduplicate by the whole id, not through the session.
  session.answered(seq)
  return `${session.id}:${seq}`
}

/** Charges a key `tokens` more, or refunds it if negative. Null resets the key's bucket. */
export function adjustKey(
  deps: RequestDeps,
  name: string,
  key: string,
  tokens: number | null,
  adjustmentId: string,
  options: RequestOptions,
): Promise<KeyInfo> {
  const body = checked(() => [checkName(name, 'name'), checkQuotaKey(key), tokens, adjustmentId])
  const read = expectOk(([remaining, limit, resetMs]: KeyChangedFields) => ({ remaining, limit, resetMs }))
  return sendRequest(deps, { op: OP.keyChange, body: () => body, read }, options)
}
