/** The status of a take's items against their allowances, from the usage that this member has applied. */
import type { LimitState, TakeItem, UsageItem, WindowUsage } from '@leasehold/protocol'
import { type Replica, tokensBefore, tokensLeft } from '../../replica/index.js'
import type { Rejection } from '../replies.js'
import { allowancesIn } from './key-state.js'
import type { UsageLog } from './usage-log.js'

/** The usage of one item. */
export interface AllowanceStatus {
  readonly item: TakeItem
  readonly dated: UsageItem
  readonly usage: readonly WindowUsage[]
  /** The tokens that it needs, with those of earlier items for the same key. */
  readonly needed: number
  readonly shadow: boolean
}

export const NOT_COUNTED: readonly AllowanceStatus[] = []

/** One status for each valid item whose usage is counted. */
export function statusesOf(
  { state }: Replica,
  log: UsageLog,
  items: readonly TakeItem[],
  upTo: boolean,
): readonly AllowanceStatus[] | Rejection {
  const statuses: AllowanceStatus[] = []
  const all: UsageItem[] = []
  for (const item of items) {
    if (!log.counts(item)) continue
    const dated = log.prepare(item, item.cost)
    if ('code' in dated) return dated
    const needed = (upTo ? 1 : item.cost) + tokensBefore(all, all.push(dated) - 1)
    const { shadow } = state.quota(item.quota)!.spec
    statuses.push({ item, dated, usage: state.usageOf(dated), needed, shadow })
  }
  return statuses
}

/** The tokens that the allowances still admit. */
export const roomIn = ({ usage, shadow }: AllowanceStatus): number =>
  shadow ? Number.POSITIVE_INFINITY : tokensLeft(usage)

export const isShort = (status: AllowanceStatus): boolean => roomIn(status) < status.needed

/** Those with fewer than `needed` tokens are marked as exhausted. */
export function allowancesOf({ usage, dated, needed }: AllowanceStatus, tokens = needed): readonly LimitState[] {
  return allowancesIn(usage, dated.atMs, tokens)
}

/** The time until new windows have `needed` tokens: 0 if the current ones do, and Infinity if no window ever will. */
export function timeUntilRoom({ usage, dated }: AllowanceStatus, needed: number): number {
  let ms = 0
  for (const { limit, used, endMs } of usage) {
    if (limit === null || limit - used >= needed) continue
    ms = Math.max(ms, limit < needed ? Number.POSITIVE_INFINITY : endMs - dated.atMs)
  }
  return ms
}
