/**
 * Fast path for encoding MessagePack, several times faster than the general encoder. It supports what nearly every
 * frame, entry and event consists of: nested arrays of ASCII strings, integers from 0 to 2^53 - 1, booleans and null,
 * each in its shortest form. It must write exactly the bytes that the general encoder would, or bail out.
 */

const START_BYTES = 16_384
/** A buffer that grew beyond this size is released on the next write. */
const RETAINED_BYTES_MAX = 2_097_152
/** Repeats of a string this long are copied, not re-encoded: a frame may hold the same rejection 1,000 times. */
const LONG_TEXT = 48
const U32 = 2 ** 32

/** In place of an offset: a value is outside the supported subset. */
const UNSUPPORTED = -1

/**
 * The private methods take an offset and return the next one. They do not check for room: a typed array ignores writes
 * past its end, and `write` then starts over with a larger one.
 */
export class PlainWriter {
  #bytes = new Uint8Array(START_BYTES)
  /** The last long string of the current write, and its offset. */
  #lastLong = ''
  #lastLongAt = 0

  /** Returns the encoding, valid until the next call, or null if a value is outside the supported subset. */
  write(fields: readonly unknown[]): Uint8Array | null {
    if (this.#bytes.length > RETAINED_BYTES_MAX) this.#bytes = new Uint8Array(START_BYTES)
    for (;;) {
      this.#lastLong = ''
      const end = this.#array(this.#bytes, 0, fields)
      if (end === UNSUPPORTED) return null
      if (end <= this.#bytes.length) return this.#bytes.subarray(0, end)
      this.#bytes = new Uint8Array(Math.max(2 * this.#bytes.length, end))
    }
  }

  #array(bytes: Uint8Array, from: number, fields: readonly unknown[]): number {
    const count = fields.length
    let at = from
    if (count < 16) bytes[at++] = 0x90 | count
    else at = count < 65_536 ? head16(bytes, at, 0xdc, count) : head32(bytes, at, 0xdd, count)
    for (let i = 0; i < count && at !== UNSUPPORTED; i++) {
      const value = fields[i]
      if (typeof value === 'number') at = natural(bytes, at, value)
      else if (typeof value === 'string') at = this.#text(bytes, at, value)
      else if (value === null) bytes[at++] = 0xc0
      else if (typeof value === 'boolean') bytes[at++] = value ? 0xc3 : 0xc2
      else at = Array.isArray(value) ? this.#array(bytes, at, value) : UNSUPPORTED
    }
    return at
  }

  #text(bytes: Uint8Array, from: number, text: string): number {
    const count = text.length
    let at = from
    if (count < 32) bytes[at++] = 0xa0 | count
    else if (count < 256) at = head8(bytes, at, 0xd9, count)
    else at = count < 65_536 ? head16(bytes, at, 0xda, count) : head32(bytes, at, 0xdb, count)
    if (count >= LONG_TEXT) {
      if (text === this.#lastLong) {
        bytes.copyWithin(at, this.#lastLongAt, this.#lastLongAt + count)
        return at + count
      }
      this.#lastLong = text
      this.#lastLongAt = at
    }
    let allUnits = 0
    for (let i = 0; i < count; i++) {
      const unit = text.charCodeAt(i)
      allUnits |= unit
      bytes[at + i] = unit
    }
    return allUnits > 0x7f ? UNSUPPORTED : at + count
  }
}

function natural(bytes: Uint8Array, at: number, value: number): number {
  const low = value >>> 0
  if (low !== value) {
    if (!(value > 0 && Number.isSafeInteger(value))) return UNSUPPORTED
    return u32(bytes, head32(bytes, at, 0xcf, (value - low) / U32), low)
  }
  if (low >= 65_536) return head32(bytes, at, 0xce, low)
  if (low >= 256) return head16(bytes, at, 0xcd, low)
  if (low >= 128) return head8(bytes, at, 0xcc, low)
  bytes[at] = low
  return Object.is(value, -0) ? UNSUPPORTED : at + 1
}

function head8(bytes: Uint8Array, at: number, head: number, value: number): number {
  bytes[at] = head
  bytes[at + 1] = value
  return at + 2
}

function head16(bytes: Uint8Array, at: number, head: number, value: number): number {
  bytes[at] = head
  bytes[at + 1] = value >>> 8
  bytes[at + 2] = value
  return at + 3
}

function head32(bytes: Uint8Array, at: number, head: number, value: number): number {
  bytes[at] = head
  return u32(bytes, at + 1, value)
}

function u32(bytes: Uint8Array, at: number, value: number): number {
  bytes[at] = value >>> 24
  bytes[at + 1] = value >>> 16
  bytes[at + 2] = value >>> 8
  bytes[at + 3] = value
  return at + 4
}
