/** Encodings shared by LevelDB's file formats: varints and masked checksums. */
import { crc32c } from '../index.js'

const MASK_DELTA = 0xa282ead8

/** Reads a byte range sequentially. Reading past its end throws a RangeError. */
export class LevelBytes {
  readonly #bytes: Uint8Array
  readonly #end: number
  at: number

  constructor(bytes: Uint8Array, from = 0, to = bytes.length) {
    this.#bytes = bytes
    this.#end = to
    this.at = from
  }

  get done(): boolean {
    return this.at >= this.#end
  }

  /** Reads an unsigned LEB128 varint. Throws a RangeError unless it is below 2^53. */
  varint(): number {
    let value = 0
    for (let scale = 1; ; scale *= 128) {
      if (this.done) throw new RangeError('truncated varint')
      const byte = this.#bytes[this.at]!
      this.at += 1
      value += (byte & 127) * scale
      if (byte < 128) break
    }
    if (!Number.isSafeInteger(value)) throw new RangeError('varint is too large')
    return value
  }

  skip(count: number): void {
    if (this.at + count > this.#end) throw new RangeError('unexpected end of data')
    this.at += count
  }

  /** Skips a length-prefixed byte string. */
  skipLengthPrefixed(): void {
    this.skip(this.varint())
  }
}

/** Whether the four bytes at `checksumAt` are the masked checksum of `bytes[from, to)`. */
export function checksumMatches(bytes: Uint8Array, from: number, to: number, checksumAt: number): boolean {
  const checksum = crc32c(bytes, from, to)
  const masked = (((checksum >>> 15) | (checksum << 17)) + MASK_DELTA) | 0
  return masked === (u32(bytes, checksumAt) | 0)
}

/** Reads a little-endian 32-bit integer. */
export function u32(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0
}
