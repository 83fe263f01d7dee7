/**
 * A table of the machine's state: a Map that remembers which rows changed since storage last asked. The set of changed
 * rows is what gets written down, so no snapshot ever stops the world. Rows are changed in place and then touched.
 */

import { ChurnMap } from '../collections/churn-map.js'
import type { StoredTable } from '../entry.js'
import { ROW_BYTES } from '../heap-bytes.js'
import { type Change, Changes, type Row } from './dirty-rows.js'
import { FieldReader } from './field-reader.js'

/** How the rows of one table are stored. The key is not repeated among the fields. */
export interface Codec<R extends Row> {
  readonly name: string
  keyOf(row: R): string
  /** The row's estimated heap size (heap-bytes.ts); ROW_BYTES.other if left out. If it changes, call `resized`. */
  bytesOf?(row: R): number
  encode(row: R): readonly unknown[]
  decode(key: string, fields: FieldReader): R
}

export class Table<R extends Row> implements StoredTable<R> {
  readonly #codec: Codec<R>
  readonly #rows = new ChurnMap<string, R>()
  readonly #changes: Changes<R>
  readonly #reader = new FieldReader()
  #bytes = 0

  constructor(codec: Codec<R>) {
    this.#codec = codec
    this.#changes = new Changes((row) => codec.keyOf(row))
  }

  get name(): string {
    return this.#codec.name
  }
  get size(): number {
    return this.#rows.now.size
  }
  /** The estimated heap size of all rows. */
  get bytes(): number {
    return this.#bytes
  }
  get changeCount(): number {
    return this.#changes.count
  }
  get storedChangeCount(): number {
    return this.#changes.storedCount
  }

  get(key: string): R | undefined {
    return this.#rows.now.get(key)
  }
  insert(key: string, row: R): void {
    this.#rows.set(key, row)
    this.#changes.insert(row)
    this.#bytes += this.bytesOf(row)
  }
  /** Says that the row was changed in place. */
  touch(row: R): void {
    this.#changes.touch(row)
  }
  remove(key: string, row: R): void {
    this.#rows.delete(key)
    this.#changes.remove(row)
    this.#bytes -= this.bytesOf(row)
  }
  bytesOf(row: R): number {
    return this.#codec.bytesOf?.(row) ?? ROW_BYTES.other
  }
  /** The row was changed in place, and had this size before. */
  resized(row: R, bytesBefore: number): void {
    this.#bytes += this.bytesOf(row) - bytesBefore
  }
  /** No row must be removed meanwhile. */
  values(): IterableIterator<R> {
    return this.#rows.now.values()
  }

  takeChanges(): readonly Change<R>[] {
    return this.#changes.take()
  }
  encode(row: R): readonly unknown[] {
    return this.#codec.encode(row)
  }
  load(key: string, fields: readonly unknown[], saved: number): void {
    const reader = this.#reader.open(this.#codec.name, key, fields)
    const row = this.#codec.decode(key, reader)
    reader.done()
    row.saved = saved
    this.#rows.set(key, row)
    this.#bytes += this.bytesOf(row)
  }
  rows(): IterableIterator<readonly [string, R]> {
    return this.#rows.now.entries()
  }
}
