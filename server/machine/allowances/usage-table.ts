/**
 * The stored usage: one row for each key of a quota, with a counter for each of its windows. A row is its own first
 * counter and links to the others, which takes half the memory of an array.
 *
 *   quota key -> [n × (window, used, granted)]
 */
import { SortedRows } from '../collections/sorted-rows.js'
import type { StoredTable } from '../entry.js'
import { ROW_BYTES, textBytes } from '../heap-bytes.js'
import { rowKey, splitRowKey } from '../quotas/key-plans.js'
import { type Change, DirtyRows, type Row } from '../tables/dirty-rows.js'
import { FieldReader } from '../tables/field-reader.js'
import type { Table } from '../tables/table.js'
import type { Window } from './window.js'

export interface Counter {
  window: Window
  used: number
  /** The key's next counter, in the order in which they were opened. */
  next: Counter | null
  /** Extra tokens. Few keys have any, so the others lack the property. Change it with `setGranted`. */
  granted?: number
}

export interface UsageRow extends Row, Counter {
  readonly key: string
}

export function countersOf(row: Counter | undefined): Counter[] {
  const counters: Counter[] = []
  for (let counter = row ?? null; counter !== null; counter = counter.next) counters.push(counter)
  return counters
}

/** V8 would keep the string that a key was cut from alive. */
const copyOf = (key: string): string => JSON.parse(JSON.stringify(key))

const keyOf = ({ window, key }: UsageRow): string => rowKey(window.quota, key)

/** Includes a counter for the next window, so that a key that has a row also has room for it. */
function bytesOf(row: UsageRow): number {
  let bytes = ROW_BYTES.usage + textBytes(row.key) + (row.next === null ? ROW_BYTES.usageCounter : 0)
  for (let counter: Counter | null = row; counter !== null; counter = counter.next)
    bytes += (counter === row ? 0 : ROW_BYTES.usageCounter) + (counter.granted ? ROW_BYTES.usageGrant : 0)
  return bytes
}

export class UsageTable implements StoredTable<UsageRow> {
  readonly name = 'usage'
  readonly #windows: Table<Window>
  readonly #byQuota = new Map<string, SortedRows<UsageRow>>()
  readonly #dirtyRows = new DirtyRows(keyOf)
  readonly #reader = new FieldReader()
  size = 0
  /** The estimated heap size of all rows. */
  bytes = 0

  constructor(windows: Table<Window>) {
    this.#windows = windows
  }

  get changeCount(): number {
    return this.#dirtyRows.count
  }
  get storedChangeCount(): number {
    return this.#dirtyRows.storedCount
  }

  get(quota: string, key: string): UsageRow | undefined {
    return this.#byQuota.get(quota)?.get(key)
  }

  /** Yields a quota's rows whose keys are above `key`, in order. No row may be added or removed meanwhile. */
  after(quota: string, key: string): Iterable<UsageRow> {
    return this.#byQuota.get(quota)?.after(key) ?? []
  }

  touch(row: UsageRow): void {
    this.#dirtyRows.touch(row)
  }

  /** Creates a key's row, with an empty counter. */
  insert(key: string, window: Window): UsageRow {
    const row = this.#addRow(key, window)
    this.#dirtyRows.insert(row)
    return row
  }

  /** Appends an empty counter. Call `touch` afterward. */
  addCounter(row: UsageRow, window: Window): Counter {
    const counter: Counter = { window, used: 0, next: null }
    this.bytes -= bytesOf(row)
    countersOf(row).at(-1)!.next = counter
    this.bytes += bytesOf(row)
    window.keys++
    return counter
  }

  /** Call `touch` afterward. */
  setGranted(counter: Counter, granted: number): void {
    this.bytes += ROW_BYTES.usageGrant * (Math.sign(granted) - Math.sign(counter.granted ?? 0))
    if (granted > 0 || counter.granted) counter.granted = granted
  }

  /** Removes the row too, if that was its only counter. */
  removeCounter(row: UsageRow, counter: Counter): void {
    const { next } = row
    counter.window.keys--
    this.bytes -= bytesOf(row)
    if (next === null) {
      this.#byQuota.get(row.window.quota)!.delete(row.key)
      this.#dirtyRows.remove(row)
      this.size--
      return
    }
    if (counter !== row) countersOf(row).find((one) => one.next === counter)!.next = counter.next
    else Object.assign(row, row.granted && { granted: 0 }, next)
    this.bytes += bytesOf(row)
    this.touch(row)
  }

  /** Call when the quota has no windows, and therefore no rows. */
  forget(quota: string): void {
    this.#byQuota.delete(quota)
  }

  takeChanges(): readonly Change<UsageRow>[] {
    return this.#dirtyRows.take()
  }

  encode(row: UsageRow): readonly unknown[] {
    const fields: number[] = []
    for (let counter: Counter | null = row; counter !== null; counter = counter.next)
      fields.push(counter.window.id, counter.used, counter.granted ?? 0)
    return fields
  }

  load(name: string, fields: readonly unknown[], saved: number): void {
    const reader = this.#reader.open(this.name, name, fields)
    const { quota, key } = splitRowKey(name)
    let row: UsageRow | undefined
    do {
      const window = this.#windows.get(String(reader.int()))
      if (window?.quota !== quota) throw new Error(`stored row ${this.name}/${name}: unknown window`)
      const counter = row === undefined ? this.#addRow(key, window) : this.addCounter(row, window)
      row ??= counter as UsageRow
      counter.used = reader.int()
      this.setGranted(counter, reader.int())
    } while (reader.more)
    row.saved = saved
  }

  *rows(): IterableIterator<readonly [string, UsageRow]> {
    for (const rows of this.#byQuota.values()) for (const row of rows.after('')) yield [keyOf(row), row]
  }

  #addRow(key: string, window: Window): UsageRow {
    const row: UsageRow = { saved: 0, change: -1, key: copyOf(key), window, used: 0, next: null }
    const rows = this.#byQuota.get(window.quota) ?? new SortedRows<UsageRow>()
    this.#byQuota.set(window.quota, rows)
    rows.add(row)
    window.keys++
    this.size++
    this.bytes += bytesOf(row)
    return row
  }
}
