/**
 * MessagePack encoding and decoding of frames and records. The process shares one encoder and one decoder, because
 * reusing their buffers accounts for most of their speed. Nearly all values take the fast paths instead. The general
 * decoder only receives input that scan.ts has validated.
 */
import { Encoder } from '@msgpack/msgpack'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { exactDecoder } from './decoder.js'
import { PlainReader } from './fast-reader.js'
import { PlainWriter } from './fast-writer.js'
import { type Bounds, scanArray, scanValue } from './scan.js'

const encoder = new Encoder({ maxDepth: 8 })
const plainWriter = new PlainWriter()
const plainReader = new PlainReader()
const decoder = exactDecoder()

/** Bounds of a request body. */
export const BODY_BOUNDS: Bounds = { depthMax: LIMITS.msgpackDepthMax, itemsMax: LIMITS.requestItemsMax }
/**
 * Bounds of a frame of replies or pushes, which adds two levels of arrays. Only a frame with a single page exceeds
 * frameBytesMax, and a page has far fewer values than that.
 */
export const FRAME_BOUNDS: Bounds = { depthMax: LIMITS.msgpackDepthMax + 2, itemsMax: LIMITS.frameBytesMax }

/** Encodes into a shared buffer. The result is valid until the next call, so copy it immediately. */
export function packShared(fields: readonly unknown[]): Uint8Array {
  return plainWriter.write(fields) ?? encoder.encodeSharedRef(fields)
}

/** Encodes into a new buffer. */
export function pack(fields: readonly unknown[]): Uint8Array {
  return plainWriter.write(fields)?.slice() ?? encoder.encode(fields)
}

/** Validates and decodes the array in bytes[start, end). Throws ProtocolError INVALID_ARGUMENT. */
export function unpack(bytes: Uint8Array, start: number, end: number, bounds: Bounds): readonly unknown[] {
  const fields = plainReader.read(bytes, start, end, bounds)
  if (fields !== null) return fields
  scanArray(bytes, start, end, bounds)
  return decoder.decode(bytes.subarray(start, end)) as readonly unknown[]
}

/**
 * Validates and decodes one value of any type, including maps, such as an HTTP body. Throws ProtocolError
 * INVALID_ARGUMENT if it is malformed or a map has a duplicate key.
 */
export function unpackDocument(bytes: Uint8Array, depthMax: number): unknown {
  const items = scanValue(bytes, 0, bytes.length, { depthMax, itemsMax: bytes.length, maps: true })
  let value: unknown
  try {
    value = decoder.decode(bytes)
  } catch {
    throw invalidArgument('a map has a key that is "__proto__", or neither a string nor a number')
  }
  // The decoder silently keeps the last of two equal keys, so only the item count reveals a duplicate.
  if (countItems(value) !== items) throw invalidArgument('a map has the same key twice')
  return value
}

/** Counts values the same way as scanValue. */
function countItems(value: unknown): number {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return 1
  const keyItems = Array.isArray(value) ? 0 : 1
  return Object.values(value).reduce((sum: number, inner) => sum + keyItems + countItems(inner), 1)
}
