/**
 * The chunk format of snapshots and backups. Chunks are numbered and individually checksummed, and the last one holds a
 * hash of all others. A corrupt chunk is detected on arrival, and a missing, duplicate or swapped one before any use.
 *
 *   chunk     u32 CRC-32C of what follows, u8 version, u8 readable from, u8 kind, u32 number, payload
 *   head      first chunk only: the snapshot header (header.ts)
 *   taken     backups only, from 0.3.0 on: u64 Unix time in ms at which it was taken; later versions may append fields
 *   archive   from 0.4.0 on: u8 1 if it ends a page of the history archive, then a slice of that page
 *   rows      a slice of the row stream; a row is u16 key bytes, u32 value bytes, key without the live prefix, value
 *   end       last chunk: u64 rows, u64 bytes of the row stream, u32 chunks, SHA-256 of all earlier chunks
 *
 * Later versions may add kinds. Readers ignore unknown kinds from 128 up.
 */
import { createHash, type Hash } from 'node:crypto'
import { CorruptionError } from '../errors.js'
import { getU32, putU32, Reader, Writer } from '../format/bytes.js'
import { crc32c } from '../format/crc32c.js'
import { endRecord, readVersion, type Version, writeVersion } from '../format/record-version.js'
import { HASH_BYTES } from '../history/hash-chain.js'

export const CHUNK = { head: 1, rows: 2, end: 3, optional: 128, taken: 128, archive: 129 } as const

/** The largest chunk that is accepted. */
export const CHUNK_BYTES_MAX = 262_144
/** The largest chunk that is written; verifying one blocks the event loop for a few ms. Larger rows span chunks. */
const WRITTEN_BYTES_MAX = 65_536
const HEAD_BYTES = 4 + 2 + 1 + 4
export const PAYLOAD_BYTES_MAX = WRITTEN_BYTES_MAX - HEAD_BYTES

export const SNAPSHOT_VERSION: Version = { version: 1, readableFrom: 1, readsFrom: 1 }

const WHAT = 'The snapshot'

export interface Chunk {
  readonly version: number
  readonly kind: number
  readonly payload: Uint8Array
}

/** The totals recorded in the last chunk. */
export interface Totals {
  readonly rows: number
  readonly bytes: number
}

export class ChunkWriter {
  readonly #hash: Hash = createHash('sha256')
  #number = 0

  seal(kind: number, payload: Uint8Array): Uint8Array {
    const writer = new Writer(HEAD_BYTES + payload.length)
    writer.u32(0)
    writeVersion(writer, SNAPSHOT_VERSION)
    writer.u8(kind)
    writer.u32(this.#number)
    writer.bytes(payload)
    const chunk = writer.view(0)
    putU32(chunk, 0, crc32c(chunk, 4))
    this.#hash.update(chunk)
    this.#number += 1
    return chunk
  }

  end({ rows, bytes }: Totals): Uint8Array {
    const writer = new Writer(64)
    writer.u64(rows)
    writer.u64(bytes)
    writer.u32(this.#number)
    writer.bytes(this.#hash.copy().digest())
    return this.seal(CHUNK.end, writer.view(0))
  }
}

export class ChunkReader {
  readonly #hash: Hash = createHash('sha256')
  #number = 0

  /** Verifies and decodes the next chunk. Throws a CorruptionError or a StorageError (NEWER_VERSION, OLDER_VERSION). */
  open(chunk: Uint8Array): Chunk {
    const what = `Chunk ${this.#number} of the snapshot`
    if (chunk.length < HEAD_BYTES || chunk.length > CHUNK_BYTES_MAX)
      throw new CorruptionError(`${what} has an invalid length.`)
    if (getU32(chunk, 0) !== crc32c(chunk, 4) >>> 0) throw new CorruptionError(`${what} fails its checksum.`)
    const reader = new Reader(chunk.subarray(4))
    const version = readVersion(reader, SNAPSHOT_VERSION, WHAT)
    const kind = reader.u8()
    const number = reader.u32()
    if (number !== this.#number) throw new CorruptionError(`${what} is missing: got chunk ${number} instead.`)
    const payload = reader.bytes(reader.left)
    if (kind === CHUNK.end) return { version, kind, payload }
    this.#hash.update(chunk)
    this.#number += 1
    return { version, kind, payload }
  }

  /** Checks the last chunk against the chunks received. Throws a CorruptionError. */
  end({ version, payload }: Chunk): Totals {
    const reader = new Reader(payload)
    const totals = { rows: reader.u64(), bytes: reader.u64() }
    const chunks = reader.u32()
    const hash = reader.bytes(HASH_BYTES)
    endRecord(reader, version, SNAPSHOT_VERSION)
    if (chunks !== this.#number || Buffer.compare(hash, this.#hash.digest()) !== 0) {
      throw new CorruptionError(`${WHAT} does not match the chunk count and hash in its last chunk.`)
    }
    return totals
  }
}
