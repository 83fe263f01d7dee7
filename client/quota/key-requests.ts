/**
 * Quota requests that a member decides, one round trip each: takes, including per-key takes, and adjustments to a key
 * (settle and reset).
 */

import {
  type Adjusted,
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
import { knowsAllowances, type MemberDeps } from './allowance-support.js'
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

export function admissionOf(reply: Taken): Admission {
  const { taken, remaining, limit, resetMs, how, nextMs, windowMs, shadow, limits, takenAtMs } = reply
  const optional = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
  const admission = {
    admitted: true,
    taken,
    remaining,
    limit,
    resetMs,
    how,
    ...optional,
    ...(shadow && { shadow }),
  } as const
  if (limits === undefined && takenAtMs === undefined) return admission
  return { ...admission, ...(limits && { limits }), ...(takenAtMs !== undefined && { takenAtMs }) }
}

export function denialOf(code: number, fields: readonly unknown[]): Admission {
  if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
  const denial = EXCEEDED.decode(fields)
  const { retryAfterMs, remaining, limit, resetMs, quota, windowMs, reason, blockedMs = 0, limits } = denial
  const optional = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
  const suspension = reason !== undefined && { reason, blockedMs }
  return {
    admitted: false,
    retryAfterMs,
    remaining,
    limit,
    resetMs,
    ...optional,
    ...suspension,
    ...(limits && { limits }),
  }
}

/** The tokens that an admission cost. `shadow` and `whenUnavailable: 'allow'` admit for free, unless usage was counted. */
export function chargedTokens({ how, taken, takenAtMs }: Extract<Admission, { admitted: true }>): number {
  return how === 'key' || how === 'exact' || takenAtMs !== undefined ? taken : 0
}

/** Returns a unique id for an adjustment, so that the cluster applies it once however often it is sent. */
export function newAdjustmentId({ session }: RequestDeps): string {
  const seq = session.nextSeq()
  // Only the number is needed. Members deduplicate by the whole id, not through the session.
  session.answered(seq)
  return `${session.id}:${seq}`
}

/** A change to one key. */
export interface Adjustment {
  readonly quota: string
  readonly key: string
  /** Charged, or refunded if negative. Null resets the key. */
  readonly tokens: number | null
  /** The plan of the take that is settled. */
  readonly plan?: string | undefined
  /** From the admission that is settled, so that its windows are adjusted even if they have ended. */
  readonly takenAtMs?: number | undefined
}

export function adjustKey(
  deps: MemberDeps,
  { quota, key, tokens, plan, takenAtMs }: Adjustment,
  options: RequestOptions & { readonly keepAlive?: boolean },
  request = newAdjustmentId(deps),
): Promise<KeyInfo> {
  const args = checked(() => ({ quota: checkName(quota, 'name'), key: checkQuotaKey(key), tokens, request }))
  const newer = checked(() => ({
    ...(plan !== undefined && plan !== null && { plan: checkName(plan, 'plan') }),
    ...(takenAtMs !== undefined && { takenAtMs }),
  }))
  return sendRequest(deps, options, {
    operation: QUOTA_OPS.keyChange,
    get args() {
      return knowsAllowances(deps) ? { ...args, ...newer } : args
    },
    ok: keyInfoOf,
    keepAlive: options.keepAlive ?? true,
  })
}

export function keyInfoOf({ remaining, limit, resetMs, limits }: Omit<Adjusted, 'replayed'>): KeyInfo {
  return { remaining, limit, resetMs, ...(limits && { limits }) }
}
