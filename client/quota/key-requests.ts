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
import { type AskOptions, ask, expectOk, outcomeError, type RequestDeps } from '../rpc/request.js'
import { heedOptions, type Known } from '../util/unknown-options.js'
import type { Admission, KeyInfo, QuotaItem } from './types.js'

const ITEM: Known<QuotaItem> = { quota: true, cost: true, key: true, plan: true }

export function decide(
  deps: RpcDeps,
  mode: TakeMode,
  items: readonly QuotaItem[],
  options: AskOptions,
): Promise<Admission> {
  const body = checked(() => {
    const checkedItems = items.map((item) => {
      heedOptions(deps, 'a take', item, ITEM)
      const { quota, cost = 1, key = null, plan = null } = item
      return takeItem(quota, cost, key, plan)
    })
    return takeFields({ mode, items: checkedItems })
  })
  const read = (code: number, fields: readonly unknown[]): Admission => {
    if (code === OK) {
      const [taken, remaining, limit, resetMs, how, nextMs, windowMs] = fields as TakenFields
      const more = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
      return { admitted: true, taken, remaining, limit, resetMs, how, ...more }
    }
    if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
    const [, retryAfterMs, remaining, limit, resetMs, quota, windowMs] = fields as ExceededFields
    const more = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
    return { admitted: false, retryAfterMs, remaining, limit, resetMs, ...more }
  }
  return ask(deps, { op: OP.take, body: () => body, read }, options)
}

/** Of a change that nobody else makes. */
export function nameOfChange({ session }: RequestDeps): string {
  const seq = session.open()
  // Only its number is needed: members remember the whole name by themselves.
  session.answered(seq)
  return `${session.id}:${seq}`
}

/** `tokens`: used beyond those that were taken; null: the key begins anew. */
export function changeKey(
  deps: RequestDeps,
  name: string,
  key: string,
  tokens: number | null,
  request: string,
  options: AskOptions,
): Promise<KeyInfo> {
  const body = checked(() => [checkName(name, 'name'), checkQuotaKey(key), tokens, request])
  const read = expectOk(([remaining, limit, resetMs]: KeyChangedFields) => ({ remaining, limit, resetMs }))
  return ask(deps, { op: OP.keyChange, body: () => body, read }, options)
}
