/** Majority arithmetic over one set of voters. */

/** The highest value that a majority of the first `count` values has reached. Sorts them in place. */
export function majorityReached(values: Float64Array, count: number): number {
  // Insertion sort: there are few voters, and it does not allocate.
  for (let i = 1; i < count; i++) {
    const value = values[i]!
    let at = i - 1
    for (; at >= 0 && values[at]! < value; at--) values[at + 1] = values[at]!
    values[at + 1] = value
  }
  return values[count >> 1]!
}

export type Verdict = 'won' | 'lost' | 'pending'

/** Counts a vote. `voteOf` returns true for a grant, false for a rejection, and null if a reply may still arrive. */
export function verdictOf<Voter>(voters: readonly Voter[], say: (voter: Voter) => boolean | null): Verdict {
  const needed = (voters.length >> 1) + 1
  let granted = 0
  let open = 0
  for (const voter of voters) {
    const said = say(voter)
    if (said === true) granted++
    else if (said === null) open++
  }
  if (granted >= needed) return 'won'
  return granted + open < needed ? 'lost' : 'pending'
}
