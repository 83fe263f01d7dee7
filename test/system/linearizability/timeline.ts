/**
 * A doubly linked list of the calls and completions of one key's known operations, in history order. The search lifts
 * operations out and puts them back in reverse order (Lowe, "Testing for linearizability", 2017). Any operation that is
 * called before the first remaining completion may be placed next.
 */
import type { Operation } from './operation.js'

const HEAD = 0

export class Timeline<Action> {
  readonly known: readonly Operation<Action>[]
  /** Operation i has its call at entry 2i + 1 and its completion at 2i + 2. The list is circular through `HEAD`. */
  readonly #next: Int32Array
  readonly #previous: Int32Array

  constructor(known: readonly Operation<Action>[]) {
    this.known = known
    this.#next = new Int32Array(2 * known.length + 1)
    this.#previous = new Int32Array(2 * known.length + 1)
    const entries = known.flatMap((_, i) => [2 * i + 1, 2 * i + 2])
    const at = (entry: number): number => {
      const operation = known[(entry - 1) >> 1]!
      return entry % 2 === 1 ? operation.calledAt : operation.endedAt
    }
    entries.sort((a, b) => at(a) - at(b))
    let last = HEAD
    for (const entry of entries) {
      this.#next[last] = entry
      this.#previous[entry] = last
      last = entry
    }
    this.#next[last] = HEAD
    this.#previous[HEAD] = last
  }

  get empty(): boolean {
    return this.#next[HEAD] === HEAD
  }

  /** The operation with the first call, or -1 if the list is empty or starts with a completion. */
  first(): number {
    return callOf(this.#next[HEAD]!)
  }

  /** The operation with the next call after this one's, or -1 if a completion comes first. */
  after(operation: number): number {
    return callOf(this.#next[2 * operation + 1]!)
  }

  /** The operation that completes first. The timeline must not be empty. */
  endsFirst(): number {
    let entry = this.#next[HEAD]!
    while (entry % 2 === 1) entry = this.#next[entry]!
    return (entry - 1) >> 1
  }

  lift(operation: number): void {
    this.#unlink(2 * operation + 1)
    this.#unlink(2 * operation + 2)
  }

  putBack(operation: number): void {
    this.#link(2 * operation + 2)
    this.#link(2 * operation + 1)
  }

  #unlink(entry: number): void {
    const [previous, next] = [this.#previous[entry]!, this.#next[entry]!]
    this.#next[previous] = next
    this.#previous[next] = previous
  }

  #link(entry: number): void {
    this.#next[this.#previous[entry]!] = entry
    this.#previous[this.#next[entry]!] = entry
  }
}

const callOf = (entry: number): number => (entry % 2 === 1 ? (entry - 1) >> 1 : -1)
