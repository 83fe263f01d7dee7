/** Arithmetic on ranges of event sequence numbers. Lists of ranges are sorted and disjoint. Pure. */

/** Both ends are included. */
export interface SeqRange {
  readonly first: number
  readonly last: number
}

/** The parts of `ranges` that `holes` do not cover. Empty ranges are ignored. */
export function subtractRanges(ranges: readonly SeqRange[], holes: readonly SeqRange[]): SeqRange[] {
  const left: SeqRange[] = []
  for (const range of ranges) {
    let { first } = range
    for (const hole of holes) {
      if (hole.last < first || hole.first > range.last || hole.last < hole.first) continue
      if (hole.first > first) left.push({ first, last: hole.first - 1 })
      first = hole.last + 1
    }
    if (first <= range.last) left.push({ first, last: range.last })
  }
  return left
}

export function intersectRanges(ranges: readonly SeqRange[], others: readonly SeqRange[]): SeqRange[] {
  return subtractRanges(ranges, subtractRanges(ranges, others))
}

/** Joins adjacent ranges. */
export function joinRanges(ranges: readonly SeqRange[]): SeqRange[] {
  const joined: SeqRange[] = []
  for (const { first, last } of ranges) {
    const before = joined.at(-1)?.last === first - 1 ? joined.pop() : undefined
    joined.push({ first: before?.first ?? first, last })
  }
  return joined
}

export const countEvents = (ranges: readonly SeqRange[]): number =>
  ranges.reduce((sum, { first, last }) => sum + last - first + 1, 0)
