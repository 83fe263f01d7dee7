/** Settles and resets of one key. */

import { type Adjusted, checkName, checkQuotaKey, QUOTA_OPS } from '@leasehold/protocol'
import { checked } from '../errors.js'
import { type RequestDeps, type RequestOptions, sendRequest } from '../rpc/request.js'
import { knowsAllowances, type MemberDeps } from './allowance-support.js'
import type { KeyInfo } from './types.js'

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
  options: RequestOptions,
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
  })
}

export function keyInfoOf({ remaining, limit, resetMs, limits }: Omit<Adjusted, 'replayed'>): KeyInfo {
  return { remaining, limit, resetMs, ...(limits && { limits }) }
}
