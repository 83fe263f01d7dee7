/**
 * Quota requests that a member decides, one round trip each: takes, including per-key takes, and adjustments to a key's
 * bucket (settle and reset).
 */

import {
  checkName,
  checkQuotaKey,
  ERRORS,
  EXCEEDED,
  QUOTA_OPS,
  type TakeMode,
  type Taken,
  takeItem,
} from '@leasehold/protocol'
import { checked } from '../errors.js'
import type { RpcDeps } from '../rpc/call-options.js'
import { outcomeError, type RequestDeps, type RequestOptions, sendRequest } from '../rpc/request.js'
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
  const checkedItems = checked(() =>
    items.map((item) => {
      checkOptionNames(deps, 'a take', item, ITEM_OPTIONS)
      const { quota, cost = 1, key = null, plan = null } = item
      return takeItem(quota, cost, key, plan)
    }),
  )
  const args = { take: { mode, items: checkedItems } }
  return sendRequest(deps, options, { operation: QUOTA_OPS.take, args, ok: admissionOf, error: denialOf })
}

export function admissionOf({ taken, remaining, limit, resetMs, how, nextMs, windowMs, shadow }: Taken): Admission {
  const optional = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
  return { admitted: true, taken, remaining, limit, resetMs, how, ...optional, ...(shadow && { shadow }) }
}

export function denialOf(code: number, fields: readonly unknown[]): Admission {
  if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
  const { retryAfterMs, remaining, limit, resetMs, quota, windowMs, reason, blockedMs = 0 } = EXCEEDED.decode(fields)
  const optional = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
  const suspension = reason !== undefined && { reason, blockedMs }
  return { admitted: false, retryAfterMs, remaining, limit, resetMs, ...optional, ...suspension }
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
  return sendRequest(deps, options, {
    operation: QUOTA_OPS.keyChange,
    args: checked(() => ({ quota: checkName(name, 'name'), key: checkQuotaKey(key), tokens, request: adjustmentId })),
    ok: ({ remaining, limit, resetMs }) => ({ remaining, limit, resetMs }),
  })
}
