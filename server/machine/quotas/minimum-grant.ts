/**
 * Redistributes fair shares that are too small to use. A caller that needs five tokens cannot use three, but would keep
 * them from others, and several such callers could block each other forever.
 *
 * So shares below a demand's minimum are taken back, and those demands are then served in full, one at a time, while
 * tokens last. A demand that is still unserved keeps its partial share if the rest will arrive soon. That way it
 * completes a little later even when it competes with many small demands.
 */
import { MICRO, waitMs } from '@leasehold/protocol'
import { type DemandState, grant, leftIn, type QuotaNode } from './demand-tree.js'

/** The shortfall must refill within this time, well before the allotment expires or is considered idle. */
const SOON_MS = 750

/** `rotation` selects the demand that is served first. */
export function enforceMinimumGrant(demands: readonly DemandState[], rotation: number): void {
  const unmet = demands.filter(({ granted, least }) => granted < least)
  if (unmet.length === 0) return
  const first = rotation % unmet.length
  const rotated = [...unmet.slice(first), ...unmet.slice(0, first)]
  const fair = rotated.map(({ granted }) => granted)
  for (const demand of rotated) grant(demand, -demand.granted)
  for (const demand of rotated) if (leftIn(demand.node) >= demand.least) grant(demand, demand.least)
  for (const [at, demand] of rotated.entries()) {
    const part = Math.min(fair[at]!, leftIn(demand.node))
    if (!demand.whole && demand.granted === 0 && part > 0 && refillsSoon(demand, demand.least - part))
      grant(demand, part)
  }
}

/** Whether the shortfall refills soon. A bucket refills only up to its burst minus the outstanding tokens. */
function refillsSoon({ node, least }: DemandState, shortfall: number): boolean {
  for (let one: QuotaNode | null = node; one !== null; one = one.parent) {
    for (const { bandwidth, rate } of one.quota.buckets) {
      if (one.outstanding + least > bandwidth.burst) return false
      if (waitMs({ micro: 0, rest: 0 }, rate, shortfall * MICRO) > SOON_MS) return false
    }
  }
  return true
}
