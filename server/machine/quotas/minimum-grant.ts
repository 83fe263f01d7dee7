/**
 * Redistributes fair shares that are too small to use. A caller that needs five tokens cannot use three, but would keep
 * them from others, and several such callers could block each other forever.
 *
 * So shares below a claim's minimum are taken back, and those claims are then served in full, one at a time, while
 * tokens last. A claim that is still unserved keeps its partial share if the rest will arrive soon. That way it
 * completes a little later even when it competes with many small claims.
 */
import { MICRO, waitMs } from '@leasehold/protocol'
import { grant, leftIn, type Node, type Wish } from './claim-tree.js'

/** The shortfall must refill within this time, well before the allotment expires or is considered idle. */
const SOON_MS = 750

/** `rotation` selects the claim that is served first. */
export function enforceMinimumGrant(wishes: readonly Wish[], turn: number): void {
  const unmet = wishes.filter(({ granted, least }) => granted < least)
  if (unmet.length === 0) return
  const first = turn % unmet.length
  const inTurn = [...unmet.slice(first), ...unmet.slice(0, first)]
  const fair = inTurn.map(({ granted }) => granted)
  for (const wish of inTurn) grant(wish, -wish.granted)
  for (const wish of inTurn) if (leftIn(wish.node) >= wish.least) grant(wish, wish.least)
  for (const [at, wish] of inTurn.entries()) {
    const part = Math.min(fair[at]!, leftIn(wish.node))
    if (!wish.whole && wish.granted === 0 && part > 0 && follows(wish, wish.least - part)) grant(wish, part)
  }
}

/** Whether the shortfall refills soon. A bucket refills only up to its burst minus the outstanding tokens. */
function follows({ node, least }: Wish, lacking: number): boolean {
  for (let one: Node | null = node; one !== null; one = one.parent) {
    for (const { bandwidth, rate } of one.quota.buckets) {
      if (one.out + least > bandwidth.burst) return false
      if (waitMs({ micro: 0, rest: 0 }, rate, lacking * MICRO) > SOON_MS) return false
    }
  }
  return true
}
