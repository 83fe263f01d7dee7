/**
 * Who asks for five tokens and is shared three has nothing of them, and nobody else has them either: several such holders would keep all that there is
 * from each other, for good. So whoever's fair share is less than is of use to him gives it back; then they are served whole, one after the other, as far as
 * it goes. Who is left without gets his fair share all the same where the rest of it is sure to follow soon: then he has it all a little later, also
 * beside many others who want little.
 */
import { MICRO, waitMs } from '@leasehold/protocol'
import { grant, leftIn, type Node, type Wish } from './claim-tree.js'

/** What is still lacking must flow in within this: well before the tab ends, and before it is taken for idle. */
const SOON_MS = 750

/** `turn`: with whom it begins. */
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

/** Whether what is lacking flows in soon, and has room beside all that is out: a bucket takes in nothing beyond that. */
function follows({ node, least }: Wish, lacking: number): boolean {
  for (let one: Node | null = node; one !== null; one = one.parent) {
    for (const { bandwidth, rate } of one.quota.buckets) {
      if (one.out + least > bandwidth.burst) return false
      if (waitMs({ micro: 0, rest: 0 }, rate, lacking * MICRO) > SOON_MS) return false
    }
  }
  return true
}
