/** What is asked of a member about keys: its decision, and changes of what was counted under them. A change has a name, and is made once. */
import {
  checkName,
  checkQuotaKey,
  ERRORS,
  type ExceededFields,
  type KeyChangedFields,
  OP,
  type TakeMode,
  type TakenFields,
  takeFields,
  takeItem,
} from '@leasehold/protocol'
import type { Core } from '../core/context.js'
import { heedOptions, type Known } from '../core/unknown-options.js'
import { checked } from '../errors.js'
import { type AskOptions, ask, isOk, outcomeError } from '../rpc/request.js'
import type { Admission, KeyInfo, QuotaItem } from './types.js'

const ITEM: Known<QuotaItem> = { quota: true, cost: true, key: true, plan: true }

export function decide(
  core: Core,
  mode: TakeMode,
  items: readonly QuotaItem[],
  options: AskOptions,
): Promise<Admission> {
  const body = checked(() => {
    const checkedItems = items.map((item) => {
      heedOptions(core, 'a take', item, ITEM)
      const { quota, cost = 1, key = null, plan = null } = item
      return takeItem(quota, cost, key, plan)
    })
    return takeFields({ mode, items: checkedItems })
  })
  const read = (code: number, fields: readonly unknown[]): Admission => {
    if (isOk(code)) {
      const [taken, remaining, limit, resetMs, how, nextMs, windowMs] = fields as TakenFields
      const more = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
      return { admitted: true, taken, remaining, limit, resetMs, how, ...more }
    }
    if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
    const [, retryAfterMs, remaining, limit, resetMs, quota, windowMs] = fields as ExceededFields
    const more = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
    return { admitted: false, retryAfterMs, remaining, limit, resetMs, ...more }
  }
  return ask(core, { op: OP.take, body: () => body, read }, options)
}

/** Of a change that nobody else makes. */
export function nameOfChange({ session }: Core): string {
  const seq = session.open()
  // Only its number is needed: members remember the whole name by themselves.
  session.answered(seq)
  return `${session.id}:${seq}`
}

/** `tokens`: used beyond those that were taken; null: the key begins anew. */
export function changeKey(
  core: Core,
  name: string,
  key: string,
  tokens: number | null,
  request: string,
  options: AskOptions,
): Promise<KeyInfo> {
  const body = checked(() => [checkName(name, 'name'), checkQuotaKey(key), tokens, request])
  const read = (code: number, fields: readonly unknown[]): KeyInfo => {
    if (!isOk(code)) throw outcomeError(code, fields)
    const [remaining, limit, resetMs] = fields as KeyChangedFields
    return { remaining, limit, resetMs }
  }
  return ask(core, { op: OP.keyChange, body: () => body, read }, options)
}
