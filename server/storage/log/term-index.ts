/**
 * In-memory index of where each term starts in the log, beginning at the base (the entry before the first). A log has
 * few terms, so looking up an entry's term never needs a disk read.
 */

export interface TermStart {
  readonly term: number
  /** The first known index of the term. */
  readonly from: number
}

export class TermIndex {
  #starts: TermStart[]

  /** Starts with an empty log that continues after entry `base` of `term`. */
  constructor(base: number, term: number) {
    this.#starts = [{ term, from: base }]
  }

  get all(): readonly TermStart[] {
    return this.#starts
  }

  /** Records an appended entry. */
  add(index: number, term: number): void {
    const last = this.#starts.at(-1)!.term
    if (term < last) throw new RangeError(`entry ${index} has term ${term} but follows term ${last}`)
    if (term > last) this.#starts.push({ term, from: index })
  }

  /** The term of an entry between the base and the end of the log. */
  at(index: number): number {
    const found = this.#starts.findLast(({ from }) => from <= index)
    if (found === undefined) throw new RangeError(`the term of entry ${index} is no longer known`)
    return found.term
  }

  /** Drops the entries from `first` on. */
  truncate(first: number): void {
    while (this.#starts.length > 1 && this.#starts.at(-1)!.from >= first) this.#starts.pop()
  }

  /** Drops the entries below `first`, but keeps the term of the new base. */
  trim(first: number): void {
    const base = first - 1
    const kept = this.#starts.findLastIndex(({ from }) => from <= base)
    if (kept < 0) return
    this.#starts = [{ term: this.#starts[kept]!.term, from: base }, ...this.#starts.slice(kept + 1)]
  }
}
