/** Paths of the quota routes, and the text formatting of their responses. */

import type { Bandwidth } from '@leasehold/protocol'
import type { AnyOf } from '../../api/bodies.js'
import { formatDuration, keyText } from '../../io/output.js'

export function quotaPath(name: string, action = ''): string {
  return `/v1/quotas/${encodeURIComponent(name)}${action}`
}

export type QuotaBody = AnyOf<'Quota' | 'QuotaSetResponse'>

/** Formats a bandwidth as `--rate` accepts it, such as `100/s:200`. Omits a burst that equals the token count. */
export function rateText({ tokens, perMs, burst }: Bandwidth): string {
  return `${tokens}/${periodText(perMs)}${burst === tokens ? '' : `:${burst}`}`
}

export const ratesText = ({ bandwidths }: QuotaBody): string => bandwidths.map(rateText).join(' ')

/** The quota's fields as key-value pairs, omitting settings that have their default. */
export function describeQuota(quota: QuotaBody): [string, string][] {
  const { parent, weight, guaranteedPercent, borrow, initial, available, outstanding } = quota
  const entries: [string, string][] = [
    ['name', quota.name],
    ['version', String(quota.version)],
    ['rate', ratesText(quota)],
  ]
  if (parent !== null) entries.push(['parent', parent], ['weight', String(weight)])
  if (guaranteedPercent > 0) entries.push(['guaranteed', `${guaranteedPercent}%${borrow ? '' : ', no borrowing'}`])
  if (initial !== null) entries.push(['initial', String(initial)])
  if (kindText(quota) !== '') entries.push(['kind', kindText(quota)])
  for (const [name, { bandwidths }] of Object.entries(quota.plans ?? {}))
    entries.push(['plan', `${name} ${bandwidths.map(rateText).join(' ')}`])
  for (const [key, override] of quota.keys) entries.push(['key', `${keyText(key)} has ${override}`])
  if (available !== undefined && !quota.perKey) entries.push(['available', String(available)])
  if (outstanding !== undefined && !quota.perKey) entries.push(['outstanding', String(outstanding)])
  if (quota.pausedMs !== undefined) entries.push(['paused', `for ${formatDuration(quota.pausedMs)}`])
  return entries
}

/** Summarizes the quota's non-default modes, such as `per key, shadow`. */
export function kindText({ perKey, shadow, whenUnavailable }: QuotaBody): string {
  const words = [perKey && 'per key', shadow && 'shadow', whenUnavailable === 'allow' && 'allows when unavailable']
  return words.filter((word) => word !== false).join(', ')
}

/** Formats a period in the largest unit that divides it: `s`, `10s`, `1h`. */
export function periodText(perMs: number): string {
  const units = [
    ['d', 86_400_000],
    ['h', 3_600_000],
    ['m', 60_000],
    ['s', 1_000],
  ] as const
  for (const [unit, ms] of units) if (perMs % ms === 0) return perMs === ms ? unit : `${perMs / ms}${unit}`
  // A duration has at most nine digits before the point.
  if (perMs >= 1e9) return `${perMs / 1_000}s`
  return perMs === 1 ? 'ms' : `${perMs}ms`
}
