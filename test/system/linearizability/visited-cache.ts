/**
 * The search's cache of visited configurations. A configuration consists of the placed known operations, the resulting
 * state, and the unknown operations used. One that used fewer unknown operations can reach everything that one with
 * more can. So the cache keeps only the minimal counts for each key, and treats any that they cover as visited.
 */

/** How many operations of each group of interchangeable unknown operations have been placed. */
export type UsedCounts = Uint32Array

export class VisitedCache {
  readonly #minimal = new Map<string, UsedCounts[]>()
  /** The number of stored configurations. */
  size = 0

  /** Stores the configuration and returns true, unless a stored one covers it. `used` must not change afterwards. */
  add(key: string, used: UsedCounts): boolean {
    const known = this.#minimal.get(key)
    if (known === undefined) {
      this.#minimal.set(key, [used])
      this.size++
      return true
    }
    for (const stored of known) if (covers(stored, used)) return false
    let kept = 0
    for (const stored of known) if (!covers(used, stored)) known[kept++] = stored
    this.size += kept + 1 - known.length
    known.length = kept
    known.push(used)
    return true
  }
}

/** Whether `a` used at most as many operations of each group as `b`. */
function covers(a: UsedCounts, b: UsedCounts): boolean {
  for (let i = 0; i < a.length; i++) if (a[i]! > b[i]!) return false
  return true
}
