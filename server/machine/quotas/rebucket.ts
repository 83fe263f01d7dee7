/**
 * Carries bucket levels over when a quota's bandwidths change. Bandwidths are identified by their period (`perMs`).
 *
 * - One that stays keeps its level, capped at its burst minus the outstanding tokens.
 * - One that replaces another starts with at most that one's level.
 * - One that is restored starts with at most the level that it would have reached by now.
 * - Only one that is purely added starts full.
 */
import type { Bandwidth, QuotaSpec } from '@leasehold/protocol'
import { type Bucket, bucketOf, capMicro, isFull, type Quota } from './quota.js'

/** The quota must have been refilled. */
export function rebucket(
  { buckets, retired, outstanding }: Quota,
  { bandwidths, perKey }: QuotaSpec,
  exact: boolean,
): { live: Bucket[]; retired: Bucket[] } {
  const wanted = perKey ? [] : bandwidths
  const removed = buckets.filter(({ bandwidth }) => !wanted.some(({ perMs }) => perMs === bandwidth.perMs))
  // A quota that was per-key in between replaces the buckets that it had before.
  const replaced = buckets.length === 0 ? [...retired] : [...removed]
  const live = wanted.map((bandwidth) => {
    const stays = buckets.find((bucket) => bucket.bandwidth.perMs === bandwidth.perMs)
    if (stays !== undefined) return carryOver(stays, bandwidth, exact, outstanding)
    const before = [replaced.shift(), retired.find((bucket) => bucket.bandwidth.perMs === bandwidth.perMs)]
    let micro = capMicro(bucketOf(bandwidth, exact, 0), outstanding)
    for (const bucket of before) if (bucket !== undefined) micro = Math.min(micro, bucket.micro)
    return bucketOf(bandwidth, exact, micro)
  })
  const isRestored = (bucket: Bucket) => wanted.some(({ perMs }) => perMs === bucket.bandwidth.perMs)
  return {
    live,
    retired: [...retired.filter((bucket) => !isRestored(bucket)), ...removed.filter((bucket) => !isFull(bucket))],
  }
}

/** The remainder is in units of the rate's denominator, so it is dropped if the denominator changes. */
function carryOver(
  { rate: before, micro, rest }: Bucket,
  bandwidth: Bandwidth,
  exact: boolean,
  outstanding: number,
): Bucket {
  const fresh = bucketOf(bandwidth, exact, 0)
  const cap = capMicro(fresh, outstanding)
  const keeps = micro < cap && before.den === fresh.rate.den
  return { ...fresh, micro: Math.min(micro, cap), rest: keeps ? rest : 0 }
}
