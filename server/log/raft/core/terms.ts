/**
 * The term of every log entry, run-length encoded: terms never decrease along a log, so there is one run per term. This
 * lets the core compare logs without loading entries that are no longer in memory.
 */
import { type LogIndex, logIndex, type Term, term } from '@leasehold/protocol'

interface TermRun {
  readonly term: Term
  /** The index of the run's first entry. */
  readonly from: LogIndex
}

export class Terms {
  /** Strictly increasing in both term and index. Never empty: the first run starts at the base. */
  readonly #runs: TermRun[]
  #base: LogIndex

  /** `base` is the index just before the log: the last trimmed entry, or 0. */
  constructor(base: LogIndex, runs: readonly TermRun[]) {
    this.#base = base
    this.#runs = runs.map((run) => ({ term: run.term, from: logIndex(Math.max(run.from, base)) }))
    if (this.#runs[0]?.from !== base) {
      if (base !== 0) throw new Error(`the term of entry ${base}, just before the log, is unknown`)
      this.#runs.unshift({ term: term(0), from: base })
    }
    for (let i = 1; i < this.#runs.length; i++) {
      const [a, b] = [this.#runs[i - 1]!, this.#runs[i]!]
      if (a.term >= b.term || a.from >= b.from) throw new Error('terms must increase along the log')
    }
  }

  get base(): LogIndex {
    return this.#base
  }

  get last(): Term {
    return this.#runs[this.#runs.length - 1]!.term
  }

  /** `index` must lie between the base and the end of the log. The upper bound is not checked. */
  at(index: LogIndex): Term {
    return this.#runs[this.#find(index)]!.term
  }

  /** Records the term of a newly appended entry. */
  add(index: LogIndex, entryTerm: Term): void {
    if (entryTerm !== this.last) this.#runs.push({ term: entryTerm, from: index })
  }

  /** Removes the entries from `from` on. */
  truncate(from: LogIndex): void {
    while (this.#runs.length > 1 && this.#runs[this.#runs.length - 1]!.from >= from) this.#runs.pop()
  }

  /** Removes the entries up to and including `base`, but keeps the term of `base`. */
  trim(base: LogIndex): void {
    const keep = this.#find(base)
    this.#runs.splice(0, keep)
    this.#runs[0] = { term: this.#runs[0]!.term, from: base }
    this.#base = base
  }

  /** The last index at or before `index` whose term is at most `maxTerm`, or `base - 1` if there is none. */
  lastAtMost(index: LogIndex, maxTerm: Term): LogIndex {
    for (let i = this.#find(index), end = index as number; i >= 0; i--) {
      const run = this.#runs[i]!
      if (run.term <= maxTerm) return logIndex(end)
      end = run.from - 1
    }
    return logIndex(this.#base - 1)
  }

  #find(index: LogIndex): number {
    if (index < this.#base) throw new Error(`entry ${index} has been trimmed`)
    // Search backward, because nearly all lookups are for recent terms.
    let i = this.#runs.length - 1
    while (this.#runs[i]!.from > index) i--
    return i
  }
}
