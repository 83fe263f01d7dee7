/**
 * MessagePack for the frames and records: one encoder and one decoder for the whole process, since a codec's warm
 * buffer is most of its speed. What is plain (nearly everything is) never reaches them. The decoder gets nothing that scan.ts has not looked over.
 */
import { Encoder } from '@msgpack/msgpack'
import { LIMITS } from '../limits.js'
import { ProtocolError } from '../protocol-error.js'
import { exactDecoder } from './decoder.js'
import { PlainReader } from './fast-reader.js'
import { PlainWriter } from './fast-writer.js'
import { type Bounds, scanArray, scanValue } from './scan.js'

const encoder = new Encoder({ maxDepth: 8 })
const plain = new PlainWriter()
const plainReader = new PlainReader()
const decoder = exactDecoder()

/** Within a request's body. */
export const BODY_BOUNDS: Bounds = { depthMax: LIMITS.msgpackDepthMax, itemsMax: LIMITS.requestItemsMax }
/**
 * Of a frame of replies or pushes, whose own arrays surround the fields. Only a frame with a single page exceeds
 * frameBytesMax, and a page has far fewer values than that.
 */
export const FRAME_BOUNDS: Bounds = { depthMax: LIMITS.msgpackDepthMax + 2, itemsMax: LIMITS.frameBytesMax }

/** The encoder's own buffer: valid until the next call, to be copied at once. */
export function packShared(fields: readonly unknown[]): Uint8Array {
  return plain.write(fields) ?? encoder.encodeSharedRef(fields)
}

/** Bytes of their own. */
export function pack(fields: readonly unknown[]): Uint8Array {
  return plain.write(fields)?.slice() ?? encoder.encode(fields)
}

/** The array in bytes[start, end). Throws ProtocolError INVALID_ARGUMENT. */
export function unpack(bytes: Uint8Array, start: number, end: number, bounds: Bounds): readonly unknown[] {
  const fields = plainReader.read(bytes, start, end, bounds)
  if (fields !== null) return fields
  scanArray(bytes, start, end, bounds)
  return decoder.decode(bytes.subarray(start, end)) as readonly unknown[]
}

/**
 * Any one value, maps included, as in an HTTP body. Throws ProtocolError INVALID_ARGUMENT, also if a map has the same
 * key twice.
 */
export function unpackDocument(bytes: Uint8Array, depthMax: number): unknown {
  const items = scanValue(bytes, 0, bytes.length, { depthMax, itemsMax: bytes.length, maps: true })
  let value: unknown
  try {
    value = decoder.decode(bytes)
  } catch {
    throw new ProtocolError('INVALID_ARGUMENT', 'a map has a key that is "__proto__", or neither a string nor a number')
  }
  // The decoder keeps the last of two equal keys, so only the count shows that there were two.
  if (countItems(value) !== items) throw new ProtocolError('INVALID_ARGUMENT', 'a map has a key twice')
  return value
}

/** Counts as scanValue does. */
function countItems(value: unknown): number {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return 1
  const keyItems = Array.isArray(value) ? 0 : 1
  return Object.values(value).reduce((sum: number, inner) => sum + keyItems + countItems(inner), 1)
}
