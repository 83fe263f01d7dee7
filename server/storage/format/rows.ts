/**
 * Row checksums. Every value starts with the CRC-32C of its key and payload, which is verified before the row is used.
 * The checksum excludes the live prefix, so a row has the same checksum in every directory.
 */

import { CorruptionError } from '../errors.js'
import { getU32, putU32 } from './bytes.js'
import { crc32c } from './crc32c.js'

/** Size of the checksum that precedes a row's payload. */
export const ROW_HEAD_BYTES = 4

export function rowChecksum(key: Uint8Array, value: Uint8Array): number {
  return crc32c(value, ROW_HEAD_BYTES, value.length, crc32c(key, 1))
}

/** Writes the checksum into the reserved first bytes of `value`, and returns it as a signed integer. */
export function sealRow(key: Uint8Array, value: Uint8Array): number {
  const checksum = rowChecksum(key, value)
  putU32(value, 0, checksum)
  return checksum
}

/** Builds a checksummed value from a payload. It copies, so keep it off the hot path. */
export function wrapRow(key: Uint8Array, payload: Uint8Array): Uint8Array {
  const value = Buffer.allocUnsafeSlow(ROW_HEAD_BYTES + payload.length)
  value.set(payload, ROW_HEAD_BYTES)
  sealRow(key, value)
  return value
}

/** Verifies a row and returns its signed checksum. Throws a CorruptionError that names the row as `what`. */
export function verifyRow(key: Uint8Array, value: Uint8Array, what: string): number {
  const checksum = rowChecksum(key, value)
  if (value.length < ROW_HEAD_BYTES || getU32(value, 0) !== checksum >>> 0)
    throw new CorruptionError(`${what} fails its checksum.`)
  return checksum
}

/** Like `verifyRow`, for a row whose key is `bytes[from, valueFrom)` and whose value is `bytes[valueFrom, to)`. */
export function verifyPacked(bytes: Uint8Array, from: number, valueFrom: number, to: number, what: string): number {
  const checksum = crc32c(bytes, valueFrom + ROW_HEAD_BYTES, to, crc32c(bytes, from + 1, valueFrom))
  if (to - valueFrom < ROW_HEAD_BYTES || getU32(bytes, valueFrom) !== checksum >>> 0)
    throw new CorruptionError(`${what} fails its checksum.`)
  return checksum
}

/** Verifies a row and returns its payload. Throws a CorruptionError. */
export function readRow(key: Uint8Array, value: Uint8Array, what: string): Uint8Array {
  verifyRow(key, value, what)
  return value.subarray(ROW_HEAD_BYTES)
}
