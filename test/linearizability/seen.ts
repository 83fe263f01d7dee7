/**
 * The search's cache of visited configurations. A configuration consists of the placed known operations, the resulting
 * state, and the unknown operations used. One that used fewer unknown operations can reach everything that one with
 * more can. So the cache keeps only the minimal counts for each key, and treats any that they cover as visited.
 */

/** How many operations of each group of interchangeable unknown operations have been placed. */
export type Used = Uint32Array

export class Seen {
  readonly #minimal = new Map<string, Used[]>()
  /** The number of stored configurations. */
  size = 0

  /** Stores the configuration and returns true, unless a stored one covers it. `used` must not change afterwards. */
  add(place: string, used: Used): boolean {
    const known = this.#minimal.get(place)
    if (known === undefined) {
      this.#minimal.set(place, [used])
      this.size++
      return true
    }
    for (const one of known) if (covers(one, used)) return false
    let kept = 0
    for (const one of known) if (!covers(used, one)) known[kept++] = one
    this.size += kept + 1 - known.length
    known.length = kept
    known.push(used)
    return true
  }
}

/** Whether `a` used at most as many operations of each group as `b`. */
function covers(a: Used, b: Used): boolean {
  for (let i = 0; i < a.length; i++) if (a[i]! > b[i]!) return false
  return true
}
