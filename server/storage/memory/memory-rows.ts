/** The rows of an in-memory volume, sorted by key, with an undo log so that recent batches can be lost in a crash. */
import type { Key, Value } from '../../ports/index.js'

/** Number of recent batches that can be undone. */
const UNDO_BATCHES_MAX = 64
/** A batch with more changes than this drops the sorted key list, which is rebuilt on the next scan. */
const INSERTED_MAX = 64

export type RowChange = readonly [Key, Value | null]
type Undo = readonly (readonly [string, Value | null])[]

const nameOf = (key: Key): string => Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1')
const keyOf = (name: string): Key => Buffer.from(name, 'latin1')

export class MemoryRows {
  readonly #rows: Map<string, Value>
  #sorted: string[] | null = null
  #undos: Undo[] = []
  /** Total size of all keys and values. */
  bytes = 0

  constructor(from?: MemoryRows) {
    this.#rows = new Map(from === undefined ? [] : from.#rows)
    this.#undos = from === undefined ? [] : from.#undos.slice()
    this.bytes = from?.bytes ?? 0
  }

  get(key: Key): Value | undefined {
    return this.#rows.get(nameOf(key))
  }

  /** Applies a batch. Values are copied. */
  apply(changes: readonly RowChange[]): void {
    if (changes.length > INSERTED_MAX) this.#sorted = null
    const undo = changes.map(([key, value]) => this.change(nameOf(key), value === null ? null : Uint8Array.from(value)))
    this.#undos.push(undo.reverse())
    if (this.#undos.length > UNDO_BATCHES_MAX) this.#undos.shift()
  }

  /** Undoes the most recent batches, as far as the undo log reaches. */
  undo(batches: number): void {
    for (let left = batches; left > 0; left -= 1) {
      for (const [name, value] of this.#undos.pop() ?? []) this.change(name, value)
    }
  }

  /** Sets a row, or deletes it if `value` is null. Returns its name and previous value. */
  change(name: string, value: Value | null): readonly [string, Value | null] {
    const before = this.#rows.get(name) ?? null
    if (before !== null) this.bytes -= name.length + before.length
    if (value !== null) this.bytes += name.length + value.length
    if (value !== null) this.#rows.set(name, value)
    else this.#rows.delete(name)
    if ((before !== null) !== (value !== null) && this.#sorted !== null) {
      const at = lowerBound(this.#sorted, name)
      if (value === null) this.#sorted.splice(at, 1)
      else this.#sorted.splice(at, 0, name)
    }
    return [name, before]
  }

  changeRow(key: Key, value: Value | null): void {
    this.change(nameOf(key), value === null ? null : Uint8Array.from(value))
  }

  /** The current rows with `from <= key < to`, in key order. */
  range(from: Key, to: Key): [Key, Value][] {
    const names = this.#sortedNames()
    const end = nameOf(to)
    const found: [Key, Value][] = []
    for (let at = lowerBound(names, nameOf(from)); at < names.length && names[at]! < end; at += 1) {
      found.push([keyOf(names[at]!), this.#rows.get(names[at]!)!])
    }
    return found
  }

  all(): [Key, Value][] {
    return this.#sortedNames().map((name) => [keyOf(name), this.#rows.get(name)!])
  }

  #sortedNames(): string[] {
    this.#sorted ??= [...this.#rows.keys()].sort()
    return this.#sorted
  }
}

function lowerBound(sorted: readonly string[], wanted: string): number {
  let low = 0
  let high = sorted.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (sorted[middle]! < wanted) low = middle + 1
    else high = middle
  }
  return low
}
