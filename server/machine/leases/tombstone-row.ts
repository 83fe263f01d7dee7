/**
 * A row of packed lease tombstones. A busy member always holds 131,072 tombstones, and as objects they would dominate
 * GC marking. A row is therefore one number array and one string, and it reuses the array of the row that it evicts.
 */

import type { LossReason } from '@leasehold/protocol'
import { ROW_BYTES } from '../heap-bytes.js'
import type { Row } from '../tables/dirty-rows.js'
import type { Codec } from '../tables/table.js'

export interface Tombstone {
  readonly token: number
  readonly name: string
  readonly reason: LossReason
  /** The receiving holder's name if the lease was transferred. */
  readonly to: string | null
  readonly atMs: number
}

/** The index is stored on disk. Never reorder these. */
const REASONS: readonly LossReason[] = ['expired', 'released', 'revoked', 'transferred']

/**
 * The layout of one tombstone in the number array. `nameEnd` and `toEnd` are offsets into the string. They are equal if
 * `to` is null, which is unambiguous because holder names are never empty.
 */
const FIELD = { token: 0, reason: 1, atMs: 2, nameEnd: 3, toEnd: 4, earlier: 5 } as const
const WIDTH = 6

export class TombstoneRow implements Row {
  saved = 0
  change = -1
  /** The row's key. Rows are numbered from 0, and numbers are never reused. */
  readonly number: number
  size = 0
  readonly #numbers: number[]
  #text = ''

  /** `evicted` must not be used afterwards. */
  constructor(number: number, evicted?: TombstoneRow) {
    this.number = number
    this.#numbers = evicted === undefined ? [] : evicted.#numbers
  }

  get bytes(): number {
    return this.size * ROW_BYTES.tombstone + this.#text.length
  }

  get lastMs(): number {
    return this.#numbers[(this.size - 1) * WIDTH + FIELD.atMs]!
  }

  add({ token, name, reason, to, atMs }: Tombstone): void {
    const numbers = this.#numbers
    const base = this.size++ * WIDTH
    numbers[base + FIELD.token] = token
    numbers[base + FIELD.reason] = REASONS.indexOf(reason)
    numbers[base + FIELD.atMs] = atMs
    numbers[base + FIELD.nameEnd] = this.#text.length + name.length
    this.#text += to === null ? name : name + to
    numbers[base + FIELD.toEnd] = this.#text.length
    numbers[base + FIELD.earlier] = -1
  }

  /** Stores the position of the previous tombstone in the same hash chain. */
  link(index: number, earlier: number): void {
    this.#numbers[index * WIDTH + FIELD.earlier] = earlier
  }

  earlierAt(index: number): number {
    return this.#numbers[index * WIDTH + FIELD.earlier]!
  }

  tokenAt(index: number): number {
    return this.#numbers[index * WIDTH + FIELD.token]!
  }

  at(index: number): Tombstone {
    const numbers = this.#numbers
    const base = index * WIDTH
    const nameEnd = numbers[base + FIELD.nameEnd]!
    const toEnd = numbers[base + FIELD.toEnd]!
    return {
      token: this.tokenAt(index),
      name: this.#text.slice(index === 0 ? 0 : numbers[base - WIDTH + FIELD.toEnd], nameEnd),
      reason: REASONS[numbers[base + FIELD.reason]!]!,
      to: toEnd === nameEnd ? null : this.#text.slice(nameEnd, toEnd),
      atMs: numbers[base + FIELD.atMs]!,
    }
  }
}

export const tombstoneCodec: Codec<TombstoneRow> = {
  name: 'endings',
  keyOf: (row) => String(row.number),
  bytesOf: (row) => row.bytes,
  encode: (row) => {
    const fields: (number | string | null)[] = []
    for (let index = 0; index < row.size; index++) {
      const { token, name, reason, to, atMs } = row.at(index)
      fields.push(token, name, REASONS.indexOf(reason), to, atMs)
    }
    return fields
  },
  decode: (key, fields) => {
    const row = new TombstoneRow(Number(key))
    while (fields.more) {
      const token = fields.int()
      const name = fields.text()
      const reason = REASONS[fields.int()]
      if (reason === undefined) throw new Error(`stored row endings/${key}: unknown loss reason`)
      row.add({ token, name, reason, to: fields.textOrNull(), atMs: fields.int() })
    }
    return row
  },
}
