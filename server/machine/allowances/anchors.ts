/** The anchors of keys: the day of the month on which a key's monthly windows start. */
import { SetMap } from '../collections/set-map.js'
import { ROW_BYTES, textBytes } from '../heap-bytes.js'
import { rowKey, splitRowKey } from '../quotas/key-plans.js'
import type { Row } from '../tables/dirty-rows.js'
import { Table } from '../tables/table.js'

interface Anchor extends Row {
  /** The quota and the key. */
  readonly name: string
  readonly day: number
}

export class Anchors {
  readonly table = new Table<Anchor>({
    name: 'anchors',
    keyOf: ({ name }) => name,
    bytesOf: ({ name }) => ROW_BYTES.anchor + 2 * textBytes(name),
    encode: ({ day }) => [day],
    decode: (name, fields) => ({ saved: 0, change: -1, name, day: fields.int() }),
  })
  readonly #byQuota = new SetMap<string, Anchor>()

  buildIndexes(): void {
    for (const row of this.table.values()) this.#byQuota.add(splitRowKey(row.name).quota, row)
  }

  get(quota: string, key: string): number | null {
    return this.table.size === 0 ? null : (this.table.get(rowKey(quota, key))?.day ?? null)
  }

  /** Null removes the anchor. */
  set(quota: string, key: string, day: number | null): void {
    const name = rowKey(quota, key)
    const before = this.table.get(name)
    if (before !== undefined) {
      this.table.remove(name, before)
      this.#byQuota.delete(quota, before)
    }
    if (day === null) return
    const row = { saved: 0, change: -1, name, day }
    this.table.insert(name, row)
    this.#byQuota.add(quota, row)
  }

  removeAll(quota: string): void {
    for (const row of this.#byQuota.take(quota)) this.table.remove(row.name, row)
  }
}
