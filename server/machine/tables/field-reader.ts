/** Reads the fields of a stored row in order. Throws on an unknown shape instead of guessing. */
import { checkLaterFormat, FIRST_FORMAT } from '@leasehold/protocol'

/** Encodes a trailing format field. It is omitted for the first format, so that those rows keep their bytes. */
export const formatField = (format: number): readonly number[] => (format > FIRST_FORMAT ? [format] : [])

export class FieldReader {
  #location = ''
  #fields: readonly unknown[] = []
  #at = 0

  open(table: string, key: string, fields: readonly unknown[]): this {
    this.#location = `${table}/${key}`
    this.#fields = fields
    this.#at = 0
    return this
  }

  int(): number {
    const value = this.#fields[this.#at++]
    if (typeof value !== 'number' || !Number.isSafeInteger(value)) throw this.#shapeError('an integer')
    return value
  }

  /** Reads a `slots` field, which is only stored if it is above 1. */
  slots(): number {
    const value = this.int()
    if (value < 2) throw this.#shapeError('slots above 1')
    return value
  }

  /** Reads a value that is stored as its position in `values`. */
  oneOf<T>(values: readonly T[]): T {
    const value = values[this.int()]
    if (value === undefined) throw this.#shapeError(`below ${values.length}`)
    return value
  }

  text(): string {
    const value = this.#fields[this.#at++]
    if (typeof value !== 'string') throw this.#shapeError('a string')
    return value
  }

  textOrNull(): string | null {
    const value = this.#fields[this.#at++]
    if (value !== null && typeof value !== 'string') throw this.#shapeError('a string or null')
    return value
  }

  intOrText(): number | string {
    return this.atText ? this.text() : this.int()
  }

  /** Reads the next field only if it has this value. Returns whether it did. */
  skip(value: string): boolean {
    const found = this.#fields[this.#at] === value
    if (found) this.#at++
    return found
  }

  /** Reads the optional field written by `formatField`. */
  format(): number {
    if (!this.more) return FIRST_FORMAT
    try {
      return checkLaterFormat(this.int())
    } catch {
      throw this.#shapeError('a format after the first')
    }
  }

  /** The next `count` fields, or as many as are left. */
  take(count: number): readonly unknown[] {
    this.#at += count
    return this.#fields.slice(this.#at - count, this.#at)
  }

  /** All remaining fields. */
  rest(): readonly unknown[] {
    const rest = this.#fields.slice(this.#at)
    this.#at = this.#fields.length
    return rest
  }

  /** Whether the next field is a string. */
  get atText(): boolean {
    return typeof this.#fields[this.#at] === 'string'
  }

  /** Whether the next field is a number. */
  get atNumber(): boolean {
    return typeof this.#fields[this.#at] === 'number'
  }

  /** The number of fields that have not been read. */
  get left(): number {
    return this.#fields.length - this.#at
  }

  get more(): boolean {
    return this.#at < this.#fields.length
  }

  done(): void {
    if (this.more) throw this.#shapeError('the end of the row')
  }

  #shapeError(expected: string): Error {
    return new Error(`stored row ${this.#location}: field ${this.#at} should be ${expected}`)
  }
}
