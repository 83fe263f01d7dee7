/**
 * What became of ended grants, so that whoever comes with an old token learns why it is old. Kept for an hour, and for
 * the last 131,072 grants at most (fewer under a small memory budget); after that a token is unknown. They are stored 256 to a row, in the order in which
 * they ended, so that a release costs no row of its own.
 */

import type { MachineLimits } from '../limits.js'
import { Table } from '../tables/table.js'
import { type Ending, EndingRow, endingCodec } from './tombstone-row.js'

/** Endings in one chain, on average, where as many are kept as may be. */
const CHAIN = 16

export class Tombstones {
  readonly table = new Table(endingCodec)
  readonly #limits: MachineLimits
  /**
   * Tokens with the same remainder form a chain, from the newest ending back. This is where each begins, counted over all rows there ever were. A chain
   * ends where it leads into a row that was dropped, so nothing is ever taken out.
   */
  readonly #chains: Float64Array
  /** Rows are numbered without a gap; the newest one always stays, so that the numbers go on after a reload. */
  #first = 0
  #newest: EndingRow | null = null

  constructor(limits: MachineLimits) {
    this.#limits = limits
    this.#chains = new Float64Array(Math.ceil(limits.endingsMax / CHAIN)).fill(-1)
  }

  add(ending: Ending): void {
    let row = this.#newest
    if (row === null || row.size >= this.#limits.endingsPerRow) {
      const full = this.table.size + 1 > this.#limits.endingsMax / this.#limits.endingsPerRow
      row = new EndingRow(row === null ? 0 : row.number + 1, full ? this.sweepOne() : undefined)
      this.#newest = row
      this.table.insert(String(row.number), row)
    }
    const bytesBefore = row.bytes
    row.add(ending)
    this.table.resized(row, bytesBefore)
    this.#link(row, row.size - 1)
    this.table.touch(row)
  }

  /** What is remembered of this token at `nowMs`. */
  find(token: number, nowMs: number): Ending | null {
    const { endingsPerRow } = this.#limits
    let at = this.#chains[token % this.#chains.length]!
    while (at >= this.#first * endingsPerRow) {
      const row = this.table.get(String(Math.floor(at / endingsPerRow)))!
      const place = at % endingsPerRow
      at = row.earlierAt(place)
      if (row.tokenAt(place) !== token) continue
      const ending = row.at(place)
      return this.#forgotten(ending.atMs, nowMs) ? null : ending
    }
    return null
  }

  /** Whether all endings of the oldest row are forgotten. */
  due(nowMs: number): boolean {
    return this.table.size >= 2 && this.#forgotten(this.table.get(String(this.#first))!.lastMs, nowMs)
  }

  /** Drops the oldest row. */
  sweepOne(): EndingRow {
    const key = String(this.#first++)
    const row = this.table.get(key)!
    this.table.remove(key, row)
    return row
  }

  /** Builds what is derived, once, after all rows are loaded. */
  loaded(): void {
    const rows = [...this.table.values()].sort((a, b) => a.number - b.number)
    this.#first = rows[0]?.number ?? 0
    this.#newest = rows[rows.length - 1] ?? null
    for (const row of rows) for (let place = 0; place < row.size; place++) this.#link(row, place)
  }

  #link(row: EndingRow, place: number): void {
    const chain = row.tokenAt(place) % this.#chains.length
    row.link(place, this.#chains[chain]!)
    this.#chains[chain] = row.number * this.#limits.endingsPerRow + place
  }

  #forgotten(atMs: number, nowMs: number): boolean {
    return nowMs - atMs > this.#limits.endingKeptMs
  }
}
