/**
 * The wire format of snapshot transfers (`CHANNEL.bulk`). The leader sends chunks, and the receiver replies with
 * acknowledgments or a rejection. Decoding throws ProtocolError on malformed input.
 *
 *   u8 kind, u32 stream id, u32 chunk sequence number (from 0), then the chunk
 */
import { ProtocolError } from '@leasehold/protocol'

export const BULK = {
  chunk: 1,
  /** The chunk has been processed, which frees a place in the window. */
  ack: 2,
  /** The receiver aborted the transfer, or needs no snapshot. */
  reject: 3,
} as const
export type BulkKind = (typeof BULK)[keyof typeof BULK]

export interface BulkMessage {
  readonly kind: BulkKind
  readonly stream: number
  readonly seq: number
  /** A view of the input. Empty unless `kind` is `chunk`. */
  readonly chunk: Uint8Array
}

const HEAD_BYTES = 9
const EMPTY = new Uint8Array(0)

export function encodeBulk(kind: BulkKind, stream: number, seq: number, chunk: Uint8Array = EMPTY): Uint8Array {
  const bytes = new Uint8Array(HEAD_BYTES + chunk.length)
  const view = new DataView(bytes.buffer)
  view.setUint8(0, kind)
  view.setUint32(1, stream)
  view.setUint32(5, seq)
  bytes.set(chunk, HEAD_BYTES)
  return bytes
}

export function decodeBulk(bytes: Uint8Array): BulkMessage {
  if (bytes.length < HEAD_BYTES) throw new ProtocolError('INVALID_ARGUMENT', 'truncated snapshot message')
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const kind = view.getUint8(0)
  if (kind !== BULK.chunk && kind !== BULK.ack && kind !== BULK.reject) {
    throw new ProtocolError('INVALID_ARGUMENT', 'unknown kind of snapshot message')
  }
  return { kind, stream: view.getUint32(1), seq: view.getUint32(5), chunk: bytes.subarray(HEAD_BYTES) }
}
