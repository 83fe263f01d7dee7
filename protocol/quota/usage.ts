/**
 * The part of a logged command that charges or adjusts one key's usage. The member that accepts the request dates it and
 * computes its windows, so that replicas never consult a clock or a time zone database.
 *
 *   [quota, key, plan, tokens, version, anchor, atMs, held, n × (period, startMs, endMs, nextEndMs)]
 */
import type { ArrayReader } from '../codec/array-reader.js'
import { checkBoolean, checkInteger, checkText } from '../validate/checks.js'
import { PERIODS, type Period } from './allowance.js'

/** A calendar window, in Unix milliseconds. It includes its start and excludes its end. */
export interface CalendarWindow {
  readonly per: Period
  readonly startMs: number
  readonly endMs: number
  /** The end of the window after this one. */
  readonly nextEndMs: number
}

export interface UsageItem {
  readonly quota: string
  readonly key: string
  /** The plan that the request names. */
  readonly plan: string | null
  /** The cost of a take, or the signed amount of a settle or a grant. */
  readonly tokens: number
  /** The quota's version and the key's anchor that `windows` were computed for. If either differs, nothing is executed. */
  readonly version: number
  readonly anchor: number
  /** The Unix time of the request. */
  readonly atMs: number
  /** The clocks have moved backward, so `atMs` was derived from cluster time. */
  readonly held: boolean
  /** The window that contains `atMs`, for every period that the quota counts. */
  readonly windows: readonly CalendarWindow[]
}

/** A key's usage in its current window of one period. */
export interface WindowUsage {
  readonly per: Period
  /** The allowance of the key's plan plus its granted tokens. Null if the plan has no allowance for this period. */
  readonly limit: number | null
  readonly used: number
  readonly startMs: number
  readonly endMs: number
}

export function writeUsageItem(item: UsageItem, out: unknown[]): unknown[] {
  const { quota, key, plan, tokens, version, anchor, atMs, held, windows } = item
  out.push(quota, key, plan, tokens, version, anchor, atMs, held, windows.length)
  for (const { per, startMs, endMs, nextEndMs } of windows) out.push(PERIODS.indexOf(per), startMs, endMs, nextEndMs)
  return out
}

export function readUsageItem(reader: ArrayReader): UsageItem {
  const [quota, key, plan] = [reader.text('quota'), reader.text('key'), reader.next()]
  return {
    quota,
    key,
    plan: plan === null ? null : checkText(plan, 'plan'),
    tokens: checkInteger(reader.next(), 'tokens', Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER),
    version: reader.natural('version'),
    anchor: reader.natural('anchor'),
    atMs: reader.natural('atMs'),
    held: checkBoolean(reader.next(), 'held'),
    windows: reader.list(() => ({
      per: PERIODS[checkInteger(reader.next(), 'period', 0, PERIODS.length - 1)]!,
      startMs: reader.natural('startMs'),
      endMs: reader.natural('endMs'),
      nextEndMs: reader.natural('nextEndMs'),
    })),
  }
}
