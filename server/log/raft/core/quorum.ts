/** Majority arithmetic over one set of voters. */

/** The highest value that a majority of the first `count` values has reached. Sorts them in place. */
export function majorityValue(values: Float64Array, count: number): number {
  // Insertion sort: there are few voters, and it does not allocate.
  for (let i = 1; i < count; i++) {
    const value = values[i]!
    let at = i - 1
    for (; at >= 0 && values[at]! < value; at--) values[at + 1] = values[at]!
    values[at + 1] = value
  }
  return values[count >> 1]!
}

export type VoteResult = 'won' | 'lost' | 'pending'

/** Counts a vote. `voteOf` returns true for a grant, false for a rejection, and null if a reply may still arrive. */
export function tallyVotes<Voter>(voters: readonly Voter[], voteOf: (voter: Voter) => boolean | null): VoteResult {
  const needed = (voters.length >> 1) + 1
  let granted = 0
  let pending = 0
  for (const voter of voters) {
    const vote = voteOf(voter)
    if (vote === true) granted++
    else if (vote === null) pending++
  }
  if (granted >= needed) return 'won'
  return granted + pending < needed ? 'lost' : 'pending'
}
