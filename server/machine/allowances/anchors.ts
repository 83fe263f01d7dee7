/** The anchors of keys: the day of the month on which a key's monthly windows start. */
import { ROW_BYTES, textBytes } from '../heap-bytes.js'
import { rowKey } from '../quotas/key-plans.js'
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

  get(quota: string, key: string): number | null {
    return this.table.size === 0 ? null : (this.table.get(rowKey(quota, key))?.day ?? null)
  }

  /** Null removes the anchor. */
  set(quota: string, key: string, day: number | null): void {
    const name = rowKey(quota, key)
    const before = this.table.get(name)
    if (before !== undefined) this.table.remove(name, before)
    if (day !== null) this.table.insert(name, { saved: 0, change: -1, name, day })
  }

  removeAll(quota: string): void {
    const prefix = rowKey(quota, '')
    for (const row of [...this.table.values()]) if (row.name.startsWith(prefix)) this.table.remove(row.name, row)
  }
}
