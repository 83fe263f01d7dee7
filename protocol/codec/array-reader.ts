/** A cursor over the elements of a flat array. Its methods throw ProtocolError if an element is malformed. */
import { invalidArgument } from '../protocol-error.js'
import { checkInteger, checkNatural, checkText } from '../validate/checks.js'

export class ArrayReader {
  readonly fields: readonly unknown[]
  at: number
  /** The elements from here on belong to something else. */
  end: number

  constructor(fields: readonly unknown[], at = 0) {
    this.fields = fields
    this.at = at
    this.end = fields.length
  }

  get left(): number {
    return this.end - this.at
  }

  /** Returns undefined after the end. */
  next(): unknown {
    return this.at < this.end ? this.fields[this.at++] : undefined
  }
  /** Consumes up to `count` elements, by default all that remain. */
  take(count = this.left): readonly unknown[] {
    const taken = this.fields.slice(this.at, this.at + Math.min(count, this.left))
    this.at += taken.length
    return taken
  }
  text(name: string): string {
    return checkText(this.next(), name)
  }
  natural(name: string): number {
    return checkNatural(this.next(), name)
  }
  positive(name: string): number {
    return checkInteger(this.next(), name, 1, Number.MAX_SAFE_INTEGER)
  }
  /** Reads a count, and then that many items. */
  list<T>(item: () => T): readonly T[] {
    const items: T[] = []
    for (let left = this.natural('count'); left > 0; left--) {
      if (this.left === 0) throw invalidArgument('a list is truncated')
      items.push(item())
    }
    return items
  }
}
