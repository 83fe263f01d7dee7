/**
 * Snappy decompression for LevelDB blocks (google/snappy, format_description.txt). Use it only on blocks that passed
 * their checksum. Malformed input throws a RangeError.
 */

const KIND_LITERAL = 0
const KIND_COPY_1 = 1
const KIND_COPY_2 = 2
/** From this tag value on, a literal's length follows in 1 to 4 extra bytes. */
const LITERAL_LONG = 60

/** Throws a RangeError if `packed` is not one complete Snappy block, or decompresses to more than `bytesMax`. */
export function unpackSnappy(packed: Uint8Array, bytesMax: number): Uint8Array {
  let at = 0
  const readUint = (bytes: number): number => {
    let value = 0
    for (let n = 0; n < bytes; n += 1) value += byteAt(packed, at + n) * 2 ** (8 * n)
    at += bytes
    return value
  }
  let length = 0
  for (let scale = 1; ; scale *= 128) {
    const byte = readUint(1)
    length += (byte & 127) * scale
    if (length > bytesMax) throw new RangeError(`Snappy output exceeds the limit of ${bytesMax} bytes`)
    if (byte < 128) break
  }
  const out = new Uint8Array(length)
  let end = 0
  const assertFits = (count: number): void => {
    if (end + count > length) throw new RangeError(`Snappy output exceeds its declared ${length} bytes`)
  }
  const copy = (count: number, offset: number): void => {
    assertFits(count)
    if (offset === 0 || offset > end) throw new RangeError('invalid Snappy copy offset')
    // Copy byte by byte, because source and destination may overlap.
    for (let n = 0; n < count; n += 1, end += 1) out[end] = out[end - offset]!
  }
  while (at < packed.length) {
    const tag = readUint(1)
    const kind = tag & 3
    if (kind === KIND_LITERAL) {
      const short = tag >>> 2
      const count = 1 + (short < LITERAL_LONG ? short : readUint(short - LITERAL_LONG + 1))
      assertFits(count)
      if (at + count > packed.length) throw new RangeError('truncated Snappy block')
      out.set(packed.subarray(at, at + count), end)
      at += count
      end += count
    } else if (kind === KIND_COPY_1) copy(4 + ((tag >>> 2) & 7), ((tag >>> 5) << 8) + readUint(1))
    else copy(1 + (tag >>> 2), readUint(kind === KIND_COPY_2 ? 2 : 4))
  }
  if (end !== length) throw new RangeError('truncated Snappy block')
  return out
}

function byteAt(bytes: Uint8Array, at: number): number {
  const byte = bytes[at]
  if (byte === undefined) throw new RangeError('truncated Snappy block')
  return byte
}
