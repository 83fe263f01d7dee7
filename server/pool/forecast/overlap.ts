/**
 * Exact distributions of how many workers two tenants share, and how many a tenant loses. Unlike sampling, this
 * resolves events that affect one tenant in a million. It assumes equal weights and no forgotten workers.
 *
 * Within a zone, a tenant's workers are a uniformly random subset, so the size of an intersection is hypergeometric.
 * The number of workers from each zone is fixed, except in the last round of the deal, in which a uniformly random
 * subset of the zones contributes one more.
 */

/** The shape of a shard: `counts[zone]` workers from each zone, plus one from each of `extra` of the `open` zones. */
interface Hand {
  readonly counts: readonly number[]
  readonly open: readonly boolean[]
  readonly extra: number
}

/** The shape of a shard dealt from zones of the given sizes. */
function dealHand(sizes: readonly number[], shardSize: number): Hand {
  const counts = sizes.map(() => 0)
  const workers = sizes.reduce((sum, size) => sum + size, 0)
  let left = Math.min(shardSize, workers)
  for (;;) {
    const open = sizes.map((size, zone) => counts[zone]! < size)
    const turns = open.filter(Boolean).length
    if (left < turns || turns === 0) return { counts, open, extra: left }
    for (const [zone, isOpen] of open.entries()) if (isOpen) counts[zone]!++
    left -= turns
  }
}

/** The expected number of a tenant's workers in each zone. */
export function meanHand(sizes: readonly number[], shardSize: number): readonly number[] {
  const { counts, open, extra } = dealHand(sizes, shardSize)
  const turns = open.filter(Boolean).length
  return counts.map((count, zone) => count + (open[zone] ? extra / turns : 0))
}

/** The probability that two tenants share 0, 1, ... workers. `sizes` is the number of workers in each zone. */
export function expectedOverlap(sizes: readonly number[], shardSize: number): readonly number[] {
  const hand = dealHand(sizes, shardSize)
  return intersectHands(sizes, hand, hand)
}

/** The probability that a tenant loses 0, 1, ... workers. `lost` is the number of workers lost in each zone. */
export function expectedLoss(sizes: readonly number[], lost: readonly number[], shardSize: number): readonly number[] {
  return intersectHands(sizes, dealHand(sizes, shardSize), { counts: lost, open: lost.map(() => false), extra: 0 })
}

/**
 * Dynamic programming over the zones. `ways[a][b][n]` is the weight of the outcomes so far in which the two hands
 * have received a and b of their extra workers, and share n workers.
 */
function intersectHands(sizes: readonly number[], one: Hand, other: Hand): readonly number[] {
  const emptyTable = (): number[][][] =>
    Array.from({ length: one.extra + 1 }, () => Array.from({ length: other.extra + 1 }, () => []))
  let ways = emptyTable()
  ways[0]![0]! = [1]
  for (const [zone, size] of sizes.entries()) {
    const next = emptyTable()
    for (const [a, row] of ways.entries()) {
      for (const [b, weights] of row.entries()) {
        if (weights.length === 0) continue
        for (const more of extraChoices(one, zone, a)) {
          for (const others of extraChoices(other, zone, b)) {
            const inZone = hypergeometric(size, one.counts[zone]! + more, other.counts[zone]! + others)
            addProduct(next[a + more]![b + others]!, weights, inZone)
          }
        }
      }
    }
    ways = next
  }
  const all = choose(countOpen(one), one.extra) * choose(countOpen(other), other.extra)
  return ways[one.extra]![other.extra]!.map((weight) => Math.min(1, weight / all))
}

const countOpen = ({ open }: Hand): number => open.filter(Boolean).length

/** The possible numbers of extra workers from this zone, for a hand that already has `had` of them. */
const extraChoices = ({ open, extra }: Hand, zone: number, had: number): readonly number[] =>
  open[zone] && had < extra ? [0, 1] : [0]

/** The probability that random subsets of sizes `one` and `other`, out of `size`, share 0, 1, ... elements. */
export function hypergeometric(size: number, one: number, other: number): readonly number[] {
  const all = choose(size, other)
  return Array.from(
    { length: Math.min(one, other) + 1 },
    (_, shared) => (choose(one, shared) * choose(size - one, other - shared)) / all,
  )
}

function addProduct(sum: number[], a: readonly number[], b: readonly number[]): void {
  for (let i = 0; i < a.length; i++) {
    for (let j = 0; j < b.length; j++) sum[i + j] = (sum[i + j] ?? 0) + a[i]! * b[j]!
  }
}

/** The binomial coefficient. */
export function choose(n: number, k: number): number {
  if (k > n) return 0
  let sets = 1
  for (let i = 1; i <= k; i++) sets = (sets * (n - k + i)) / i
  return sets
}
