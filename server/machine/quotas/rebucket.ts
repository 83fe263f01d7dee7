/**
 * What becomes of a quota's buckets where its bandwidths change. Bandwidths are told apart by their time (perMs): of one that stays, the level
 * stays, cut to what its burst leaves beside what is outstanding. One that comes in another's place has no more than that one had; one that
 * returns no more than it would have by now. Only a bandwidth that comes in addition begins full.
 */
import type { Bandwidth, QuotaSpec } from '@leasehold/protocol'
import { type Bucket, bucketOf, capMicro, isFull, type Quota } from './quota.js'

export interface Rebucketed {
  readonly live: readonly Bucket[]
  readonly retired: readonly Bucket[]
}

/** The quota was refilled before. */
export function rebucket(
  { buckets, retired, outstanding }: Quota,
  { bandwidths, perKey }: QuotaSpec,
  exact: boolean,
): Rebucketed {
  const wanted = perKey ? [] : bandwidths
  const gone = buckets.filter(({ bandwidth }) => !wanted.some(({ perMs }) => perMs === bandwidth.perMs))
  // Of one that had a bucket for each key meanwhile, what it had before.
  const replaced = buckets.length === 0 ? [...retired] : [...gone]
  const live = wanted.map((bandwidth) => {
    const stays = buckets.find((bucket) => bucket.bandwidth.perMs === bandwidth.perMs)
    if (stays !== undefined) return over(stays, bandwidth, exact, outstanding)
    const before = [replaced.shift(), retired.find((bucket) => bucket.bandwidth.perMs === bandwidth.perMs)]
    let micro = capMicro(bucketOf(bandwidth, exact, 0), outstanding)
    for (const bucket of before) if (bucket !== undefined) micro = Math.min(micro, bucket.micro)
    return bucketOf(bandwidth, exact, micro)
  })
  const back = (bucket: Bucket) => wanted.some(({ perMs }) => perMs === bucket.bandwidth.perMs)
  return { live, retired: [...retired.filter((bucket) => !back(bucket)), ...gone.filter((bucket) => !isFull(bucket))] }
}

/** The remainder is in parts of the rate's denominator: of another rate it means nothing, and is let go. */
function over(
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
