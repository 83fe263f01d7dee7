/**
 * Validates untrusted MessagePack before it is decoded: every declared length lies within the input, and nesting and
 * the number of values are bounded. Valid input decodes into memory proportional to its size. Extension types are
 * rejected. Must never recurse or allocate.
 */
import { invalidArgument } from '../protocol-error.js'

export interface Bounds {
  /** An array within an array has depth 2. At most 15. */
  readonly depthMax: number
  /** Total number of values, including arrays, maps and map keys. */
  readonly itemsMax: number
  /** Whether maps are accepted. Only HTTP bodies have them. */
  readonly maps?: boolean
}

/**
 * Maximum number of arrays, maps and byte strings in one input. Each takes a byte or two on the wire but about 100
 * bytes of heap, so the input's size alone is too weak a bound.
 */
export const OBJECTS_MAX = 262_144

const DEPTH_MAX = 15
/** Values remaining at each open nesting level. Shared, because a scan never yields. */
const open = new Uint32Array(DEPTH_MAX + 1)

const malformed = (detail: string) => invalidArgument(`malformed MessagePack: ${detail}`)
const truncated = () => malformed('it ends in the middle of a value')

/** Checks that bytes[start, end) is exactly one array within `bounds`. Throws ProtocolError INVALID_ARGUMENT. */
export function scanArray(bytes: Uint8Array, start: number, end: number, bounds: Bounds): void {
  if (start < end && arrayHeadBytes(bytes[start]!) === 0) throw malformed('expected an array')
  scanValue(bytes, start, end, bounds)
}

/**
 * Checks that bytes[start, end) is exactly one value within `bounds`, and returns the number of values in it, itself
 * included. Throws ProtocolError INVALID_ARGUMENT. Formats: https://github.com/msgpack/msgpack/blob/master/spec.md
 */
export function scanValue(bytes: Uint8Array, start: number, end: number, bounds: Bounds): number {
  if (start >= end) throw malformed('the input is empty')
  const { depthMax, itemsMax, maps = false } = bounds
  let at = start
  let depth = 0
  let left = 1
  let items = 0
  let objects = 0
  while (true) {
    if (left === 0) {
      if (depth === 0) break
      left = open[--depth]!
      continue
    }
    if (at >= end) throw truncated()
    if (++items > itemsMax) throw malformed(`more than ${itemsMax} values`)
    left--
    const head = bytes[at]!
    const mapBytes = maps ? mapHeadBytes(head) : 0
    const sizeBytes = mapBytes + arrayHeadBytes(head)
    if ((sizeBytes > 0 || isBinary(head)) && ++objects > OBJECTS_MAX) {
      throw malformed(`more than ${OBJECTS_MAX} arrays, maps and byte strings`)
    }
    if (sizeBytes === 0) {
      at = scalarEnd(bytes, at, end, maps)
      continue
    }
    if (at + sizeBytes > end) throw truncated()
    const size = sizeBytes === 1 ? head & 0x0f : readSize(bytes, at + 1, sizeBytes - 1)
    at += sizeBytes
    if (depth === depthMax) throw malformed(`nested deeper than ${depthMax}`)
    open[depth++] = left
    left = mapBytes === 0 ? size : 2 * size
    if (left > end - at) throw truncated()
  }
  if (at !== end) throw malformed(`bytes follow the ${maps ? 'value' : 'array'}`)
  return items
}

/** Size of an array header, or 0 if `head` does not start an array. */
function arrayHeadBytes(head: number): number {
  if ((head & 0xf0) === 0x90) return 1
  if (head === 0xdc) return 3
  return head === 0xdd ? 5 : 0
}

/** Size of a map header, or 0 if `head` does not start a map. */
function mapHeadBytes(head: number): number {
  if ((head & 0xf0) === 0x80) return 1
  if (head === 0xde) return 3
  return head === 0xdf ? 5 : 0
}

const isBinary = (head: number): boolean => head >= 0xc4 && head <= 0xc6

/** Reads a big-endian length of 1, 2 or 4 bytes. The caller has checked the bounds. */
function readSize(bytes: Uint8Array, at: number, sizeBytes: number): number {
  if (sizeBytes === 1) return bytes[at]!
  const high = (bytes[at]! << 8) | bytes[at + 1]!
  return sizeBytes === 2 ? high : high * 0x10000 + ((bytes[at + 2]! << 8) | bytes[at + 3]!)
}

/** Payload sizes of the number types 0xca to 0xd3: floats, unsigned, signed. */
const NUMBER_BYTES = [4, 8, 1, 2, 4, 8, 1, 2, 4, 8]

/** The offset just past the scalar at `at`. */
function scalarEnd(bytes: Uint8Array, at: number, end: number, maps: boolean): number {
  const head = bytes[at]!
  if (head < 0x80 || head >= 0xe0) return at + 1
  if (head >= 0xa0 && head < 0xc0) return textEnd(bytes, at + 1, head & 0x1f, end)
  if (head === 0xc0 || head === 0xc2 || head === 0xc3) return at + 1
  let next: number
  if (head >= 0xca && head <= 0xd3) next = at + 1 + NUMBER_BYTES[head - 0xca]!
  else if (head >= 0xd9 && head <= 0xdb) return sizedEnd(bytes, at, 1 << (head - 0xd9), end, true)
  else if (isBinary(head)) return sizedEnd(bytes, at, 1 << (head - 0xc4), end, false)
  else if (head === 0xc1) throw malformed('byte 0xc1 is never used')
  else throw malformed(maps ? 'extension types are not supported' : 'maps and extensions are not allowed')
  if (next > end) throw truncated()
  return next
}

function sizedEnd(bytes: Uint8Array, at: number, sizeBytes: number, end: number, text: boolean): number {
  const body = at + 1 + sizeBytes
  if (body > end) throw truncated()
  const size = readSize(bytes, at + 1, sizeBytes)
  if (text) return textEnd(bytes, body, size, end)
  if (size > end - body) throw truncated()
  return body + size
}

/** Rejects invalid UTF-8, which a decoder would silently replace. */
function textEnd(bytes: Uint8Array, at: number, size: number, end: number): number {
  const stop = at + size
  if (stop > end) throw truncated()
  for (let i = at; i < stop; i++) if (bytes[i]! >= 0x80) return checkUtf8(bytes, i, stop)
  return stop
}

/** Accepts the sequences in table 3-7 of the Unicode Standard: no overlong forms or surrogates, at most U+10FFFF. */
function checkUtf8(bytes: Uint8Array, from: number, stop: number): number {
  let at = from
  while (at < stop) {
    const lead = bytes[at++]!
    if (lead < 0x80) continue
    const more = lead >= 0xf0 ? 3 : lead >= 0xe0 ? 2 : 1
    if (lead < 0xc2 || lead > 0xf4 || at + more > stop) throw notUtf8()
    const second = bytes[at]!
    const low = lead === 0xe0 ? 0xa0 : lead === 0xf0 ? 0x90 : 0x80
    const high = lead === 0xed ? 0x9f : lead === 0xf4 ? 0x8f : 0xbf
    if (second < low || second > high) throw notUtf8()
    for (let i = 1; i < more; i++) if ((bytes[at + i]! & 0xc0) !== 0x80) throw notUtf8()
    at += more
  }
  return stop
}

const notUtf8 = () => malformed('text is not UTF-8')
