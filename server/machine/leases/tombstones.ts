/**
 * Tombstones of ended grants, which let a client with an old fencing token learn why it lost the lease. They are kept
 * for an hour, and for at most the last 131,072 grants (fewer under a small memory budget). They are appended to shared
 * rows of 256, so a release needs no row of its own.
 */

import type { MachineLimits } from '../limits.js'
import { Table } from '../tables/table.js'
import { type Tombstone, TombstoneRow, tombstoneCodec } from './tombstone-row.js'

/** The average length of a hash chain when the table is full. */
const CHAIN_LENGTH = 16

export class Tombstones {
  readonly table = new Table(tombstoneCodec)
  readonly #limits: MachineLimits
  /**
   * The heads of the hash chains, indexed by token modulo length. A chain runs from the newest tombstone to the oldest,
   * and positions count across all rows ever created. It ends where it points into a dropped row, so nothing is
   * unlinked.
   */
  readonly #chains: Float64Array
  /** The oldest row's number. Rows are consecutive, and the newest is kept so that numbering survives a reload. */
  #first = 0
  #newest: TombstoneRow | null = null

  constructor(limits: MachineLimits) {
    this.#limits = limits
    this.#chains = new Float64Array(Math.ceil(limits.tombstonesMax / CHAIN_LENGTH)).fill(-1)
  }

  add(tombstone: Tombstone): void {
    let row = this.#newest
    if (row === null || row.size >= this.#limits.tombstonesPerRow) {
      const full = this.table.size + 1 > this.#limits.tombstonesMax / this.#limits.tombstonesPerRow
      row = new TombstoneRow(row === null ? 0 : row.number + 1, full ? this.sweepOne() : undefined)
      this.#newest = row
      this.table.insert(String(row.number), row)
    }
    const bytesBefore = row.bytes
    row.add(tombstone)
    this.table.resized(row, bytesBefore)
    this.#link(row, row.size - 1)
    this.table.touch(row)
  }

  /** An expired tombstone counts as missing, even before it is swept. */
  find(token: number, nowMs: number): Tombstone | null {
    const { tombstonesPerRow } = this.#limits
    let at = this.#chains[token % this.#chains.length]!
    while (at >= this.#first * tombstonesPerRow) {
      const row = this.table.get(String(Math.floor(at / tombstonesPerRow)))!
      const index = at % tombstonesPerRow
      at = row.earlierAt(index)
      if (row.tokenAt(index) !== token) continue
      const tombstone = row.at(index)
      return this.#isExpired(tombstone.atMs, nowMs) ? null : tombstone
    }
    return null
  }

  /** Whether every tombstone in the oldest row has expired. */
  due(nowMs: number): boolean {
    return this.table.size >= 2 && this.#isExpired(this.table.get(String(this.#first))!.lastMs, nowMs)
  }

  /** Drops the oldest row. */
  sweepOne(): TombstoneRow {
    const key = String(this.#first++)
    const row = this.table.get(key)!
    this.table.remove(key, row)
    return row
  }

  /** Call once, after all rows are loaded. */
  buildIndexes(): void {
    const rows = [...this.table.values()].sort((a, b) => a.number - b.number)
    this.#first = rows[0]?.number ?? 0
    this.#newest = rows[rows.length - 1] ?? null
    for (const row of rows) for (let index = 0; index < row.size; index++) this.#link(row, index)
  }

  #link(row: TombstoneRow, index: number): void {
    const chain = row.tokenAt(index) % this.#chains.length
    row.link(index, this.#chains[chain]!)
    this.#chains[chain] = row.number * this.#limits.tombstonesPerRow + index
  }

  #isExpired(atMs: number, nowMs: number): boolean {
    return nowMs - atMs > this.#limits.tombstoneKeptMs
  }
}
