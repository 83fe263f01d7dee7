/** Base class for tables whose rows expire after the retention period. Rows are queued in order of expiry. */

import type { MetaTable } from '../cluster/meta.js'
import { Fifo, type Linked } from '../collections/fifo.js'
import type { MachineLimits } from '../limits.js'
import { type Change, DirtyRows, type Row } from '../tables/dirty-rows.js'

export abstract class ExpiringTable<R extends Row & Linked<R>> {
  protected readonly limits: MachineLimits
  protected readonly meta: MetaTable
  protected readonly dirtyRows: DirtyRows<R>
  protected readonly expiryQueue = new Fifo<R>()
  protected count = 0
  /** The estimated heap size of all rows. */
  bytes = 0

  constructor(limits: MachineLimits, meta: MetaTable, keyOf: (row: R) => string) {
    this.limits = limits
    this.meta = meta
    this.dirtyRows = new DirtyRows<R>(keyOf)
  }

  protected abstract isExpired(row: R): boolean

  protected isPastRetention(sinceMs: number): boolean {
    return this.meta.row.timeMs - sinceMs > this.limits.retentionMs
  }

  /** Whether the oldest row has expired. */
  get due(): boolean {
    const { first } = this.expiryQueue
    return first !== null && this.isExpired(first)
  }

  get size(): number {
    return this.count
  }
  get changeCount(): number {
    return this.dirtyRows.count
  }
  get storedChangeCount(): number {
    return this.dirtyRows.storedCount
  }
  takeChanges(): readonly Change<R>[] {
    return this.dirtyRows.take()
  }
}
