/**
 * Fast path for decoding MessagePack: reads the subset that fast-writer.ts writes, in one pass and without temporary
 * objects. It must return exactly what the general decoder would, and must never accept what scan.ts rejects. On any
 * other value or any error it bails out, and the caller falls back to those two.
 */
import { type Bounds, OBJECTS_MAX } from './scan.js'

const U32 = 2 ** 32
const NO_BYTES = new Uint8Array(0)
/**
 * For each length up to 255, the last string that was read and its character codes. Quota names, holders and principals
 * repeat, and a string that is returned again needs neither allocating nor hashing.
 */
const LAST_TEXTS = new Array<{ readonly units: number[]; text: string } | undefined>(256)

export class PlainReader {
  #bytes: Uint8Array = NO_BYTES
  #at = 0
  #end = 0
  /** How many more values array headers may declare. Each value takes at least one byte. */
  #itemsLeft = 0
  #arraysLeft = 0

  /** Decodes the array in bytes[start, end). Returns null if it is outside the supported subset or `bounds`. */
  read(bytes: Uint8Array, start: number, end: number, bounds: Bounds): readonly unknown[] | null {
    this.#bytes = bytes
    this.#at = start
    this.#end = end
    this.#itemsLeft = Math.min(bounds.itemsMax, end - start) - 1
    this.#arraysLeft = OBJECTS_MAX
    const value = this.#value(bounds.depthMax)
    this.#bytes = NO_BYTES
    return this.#at === end && Array.isArray(value) ? value : null
  }

  /** Returns undefined to bail out. A value that overruns the end is detected by the next read, or by read(). */
  #value(depthLeft: number): unknown {
    if (this.#at >= this.#end) return undefined
    const head = this.#bytes[this.#at++]!
    if (head < 0x80) return head
    if ((head & 0xe0) === 0xa0) return this.#text(head & 0x1f)
    if ((head & 0xf0) === 0x90) return this.#array(head & 0x0f, depthLeft)
    switch (head) {
      case 0xc0:
        return null
      case 0xc2:
        return false
      case 0xc3:
        return true
      case 0xcc:
        return this.#natural(1)
      case 0xcd:
        return this.#natural(2)
      case 0xce:
        return this.#natural(4)
      case 0xcf:
        return this.#natural(4) * U32 + this.#natural(4)
      case 0xd9:
        return this.#text(this.#natural(1))
      case 0xdc:
        return this.#array(this.#natural(2), depthLeft)
      default:
        return undefined
    }
  }

  #array(count: number, depthLeft: number): unknown[] | undefined {
    this.#itemsLeft -= count
    if (depthLeft === 0 || this.#itemsLeft < 0 || --this.#arraysLeft < 0) return undefined
    const values = new Array<unknown>(count)
    for (let i = 0; i < count; i++) {
      const value = this.#value(depthLeft - 1)
      if (value === undefined) return undefined
      values[i] = value
    }
    return values
  }

  #text(count: number): string | undefined {
    const bytes = this.#bytes
    const from = this.#at
    this.#at += count
    if (this.#at > this.#end) return undefined
    LAST_TEXTS[count] ??= { units: Array.from({ length: count }, () => 0), text: '\0'.repeat(count) }
    const last = LAST_TEXTS[count]
    const { units } = last
    let allUnits = 0
    let changedBits = 0
    for (let i = 0; i < count; i++) {
      const unit = bytes[from + i]!
      allUnits |= unit
      changedBits |= unit ^ units[i]!
      units[i] = unit
    }
    if (changedBits !== 0) last.text = String.fromCharCode.apply(null, units)
    return allUnits > 0x7f ? undefined : last.text
  }

  #natural(count: number): number {
    let value = 0
    for (let i = 0; i < count; i++) value = (value << 8) | this.#bytes[this.#at++]!
    return value >>> 0
  }
}
