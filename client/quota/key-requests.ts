/** What is asked of a member about keys: its decision, and changes of what was counted under them. A change has a name, and is made once. */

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
      const [taken, remaining, limit, resetMs, how, nextMs, windowMs] = fields as TakenFields
      const optional = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
      return { admitted: true, taken, remaining, limit, resetMs, how, ...optional }
    }
    if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
    const [, retryAfterMs, remaining, limit, resetMs, quota, windowMs] = fields as ExceededFields
    const optional = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
    return { admitted: false, retryAfterMs, remaining, limit, resetMs, ...optional }
  }
  return sendRequest(deps, { op: OP.take, body: () => body, read }, options)
}

/** Of a change that nobody else makes. */
export function newAdjustmentId({ session }: RequestDeps): string {
  const seq = session.nextSeq()
  // Only its number is needed: members remember the whole name by themselves.
  session.answered(seq)
  return `${session.id}:${seq}`
}

/** `tokens`: used beyond those that were taken; null: the key begins anew. */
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
