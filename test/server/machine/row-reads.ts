/** Counts the work of the state machine without a clock: which stored rows it reads, and how often. */
import type { Machine } from '@leasehold/server/machine'

export class RowReads {
  /** The rows of which a field was read since the last `clear`. */
  readonly rows = new Set<object>()
  /** The number of those reads. */
  count = 0

  /** Watches the rows that the machine has now. */
  constructor(machine: Machine) {
    for (const table of machine.tables) {
      for (const [, row] of table.rows()) {
        this.#watch(row, row)
        // Indexes refer to API keys and roles directly.
        if ('value' in row) this.#watch(row.value as object, row)
      }
    }
    this.clear()
  }

  clear(): void {
    this.rows.clear()
    this.count = 0
  }

  #watch(object: object, row: object): void {
    for (let [field, value] of Object.entries(object)) {
      Object.defineProperty(object, field, {
        get: () => {
          this.rows.add(row)
          this.count++
          return value
        },
        set: (next) => {
          value = next
        },
      })
    }
  }
}
