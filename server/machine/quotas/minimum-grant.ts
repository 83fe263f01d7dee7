/**
 * Redistributes fair shares that are too small to use. A caller that needs five tokens cannot use three, but would keep
 * them from others, and several such callers could block each other forever.
 *
 * So shares below a claim's minimum are taken back, and those claims are then served in full, one at a time, while
 * tokens last. A claim that is still unserved keeps its partial share if the rest will arrive soon. That way it
 * completes a little later even when it competes with many small claims.
 */
import { MICRO, waitMs } from '@leasehold/protocol'
import { type ClaimState, grant, leftIn, type QuotaNode } from './claim-tree.js'

/** The shortfall must refill within this time, well before the allotment expires or is considered idle. */
const SOON_MS = 750

/** `rotation` selects the claim that is served first. */
export function enforceMinimumGrant(claims: readonly ClaimState[], rotation: number): void {
  const unmet = claims.filter(({ granted, least }) => granted < least)
  if (unmet.length === 0) return
  const first = rotation % unmet.length
  const rotated = [...unmet.slice(first), ...unmet.slice(0, first)]
  const fair = rotated.map(({ granted }) => granted)
  for (const claim of rotated) grant(claim, -claim.granted)
  for (const claim of rotated) if (leftIn(claim.node) >= claim.least) grant(claim, claim.least)
  for (const [at, claim] of rotated.entries()) {
    const part = Math.min(fair[at]!, leftIn(claim.node))
    if (!claim.whole && claim.granted === 0 && part > 0 && refillsSoon(claim, claim.least - part)) grant(claim, part)
  }
}

/** Whether the shortfall refills soon. A bucket refills only up to its burst minus the outstanding tokens. */
function refillsSoon({ node, least }: ClaimState, shortfall: number): boolean {
  for (let one: QuotaNode | null = node; one !== null; one = one.parent) {
    for (const { bandwidth, rate } of one.quota.buckets) {
      if (one.outstanding + least > bandwidth.burst) return false
      if (waitMs({ micro: 0, rest: 0 }, rate, shortfall * MICRO) > SOON_MS) return false
    }
  }
  return true
}
