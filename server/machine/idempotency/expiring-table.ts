/** Base class for tables whose rows expire after the retention period. Rows are queued in order of expiry. */

import type { MetaTable } from '../cluster/meta.js'
import { Fifo, type Linked } from '../collections/fifo.js'
import type { MachineLimits } from '../limits.js'
import { type Change, Changes, type Row } from '../tables/dirty-rows.js'

export abstract class ExpiringTable<R extends Row & Linked<R>> {
  protected readonly limits: MachineLimits
  protected readonly meta: MetaTable
  protected readonly changes: Changes<R>
  protected readonly line = new Fifo<R>()
  protected count = 0
  /** The estimated heap size of all rows. */
  bytes = 0

  constructor(limits: MachineLimits, meta: MetaTable, keyOf: (row: R) => string) {
    this.limits = limits
    this.meta = meta
    this.changes = new Changes<R>(keyOf)
  }

  protected abstract stale(row: R): boolean

  protected past(sinceMs: number): boolean {
    return this.meta.row.timeMs - sinceMs > this.limits.retentionMs
  }

  /** Whether the oldest row has expired. */
  get due(): boolean {
    const { first } = this.line
    return first !== null && this.stale(first)
  }

  get size(): number {
    return this.count
  }
  get changeCount(): number {
    return this.changes.count
  }
  get storedChangeCount(): number {
    return this.changes.storedCount
  }
  takeChanges(): readonly Change<R>[] {
    return this.changes.take()
  }
}
