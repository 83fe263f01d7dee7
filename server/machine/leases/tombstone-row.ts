/**
 * A row of packed lease tombstones. A busy member always holds 131,072 tombstones, and as objects they would dominate
 * GC marking. A row is therefore one number array and one string, and it reuses the array of the row that it evicts.
 */

import type { LossReason } from '@leasehold/protocol'
import { ROW_BYTES } from '../heap-bytes.js'
import type { Row } from '../tables/dirty-rows.js'
import type { Codec } from '../tables/table.js'

export interface Ending {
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

export class EndingRow implements Row {
  saved = 0
  change = -1
  /** The row's key. Rows are numbered from 0, and numbers are never reused. */
  readonly number: number
  size = 0
  readonly #numbers: number[]
  #text = ''

  /** `evicted` must not be used afterwards. */
  constructor(number: number, ousted?: EndingRow) {
    this.number = number
    this.#numbers = ousted === undefined ? [] : ousted.#numbers
  }

  get bytes(): number {
    return this.size * ROW_BYTES.ending + this.#text.length
  }

  get lastMs(): number {
    return this.#numbers[(this.size - 1) * WIDTH + FIELD.atMs]!
  }

  add({ token, name, reason, to, atMs }: Ending): void {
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
  link(place: number, earlier: number): void {
    this.#numbers[place * WIDTH + FIELD.earlier] = earlier
  }

  earlierAt(place: number): number {
    return this.#numbers[place * WIDTH + FIELD.earlier]!
  }

  tokenAt(place: number): number {
    return this.#numbers[place * WIDTH + FIELD.token]!
  }

  at(place: number): Ending {
    const numbers = this.#numbers
    const base = place * WIDTH
    const nameEnd = numbers[base + FIELD.nameEnd]!
    const toEnd = numbers[base + FIELD.toEnd]!
    return {
      token: this.tokenAt(place),
      name: this.#text.slice(place === 0 ? 0 : numbers[base - WIDTH + FIELD.toEnd], nameEnd),
      reason: REASONS[numbers[base + FIELD.reason]!]!,
      to: toEnd === nameEnd ? null : this.#text.slice(nameEnd, toEnd),
      atMs: numbers[base + FIELD.atMs]!,
    }
  }
}

export const endingCodec: Codec<EndingRow> = {
  name: 'endings',
  keyOf: (row) => String(row.number),
  bytesOf: (row) => row.bytes,
  encode: (row) => {
    const fields: (number | string | null)[] = []
    for (let place = 0; place < row.size; place++) {
      const { token, name, reason, to, atMs } = row.at(place)
      fields.push(token, name, REASONS.indexOf(reason), to, atMs)
    }
    return fields
  },
  decode: (key, fields) => {
    const row = new EndingRow(Number(key))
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
