/**
 * The backup file format: an eight-byte magic, followed by the length-prefixed chunks of a snapshot. A truncated or
 * altered backup is rejected with the position of the fault.
 */

import type { Key, Value, VolumeBatch } from '../../ports/index.js'
import { CorruptionError, StorageError } from '../errors.js'
import { getU32, putU32 } from '../format/bytes.js'
import { FIRST_LIVE } from '../format/key-layout.js'
import { CHUNK_BYTES_MAX } from '../snapshot/chunks.js'
import type { SnapshotHead } from '../snapshot/header.js'
import { type BackupTime, StagingArea } from '../snapshot/staging-area.js'
import type { OutgoingSnapshot } from '../store.js'

const MAGIC = Buffer.from('LHBACKUP')
const LENGTH_BYTES = 4

/** Encodes a snapshot as a backup. Closes the snapshot when iteration ends or is abandoned. */
export async function* backupBytes(snapshot: OutgoingSnapshot, takenAtMs?: number): AsyncGenerator<Uint8Array> {
  try {
    yield MAGIC
    for await (const chunk of snapshot.chunks(takenAtMs)) {
      yield lengthPrefix(chunk)
      yield chunk
    }
  } finally {
    await snapshot.close()
  }
}

function lengthPrefix(chunk: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(LENGTH_BYTES)
  putU32(bytes, 0, chunk.length)
  return bytes
}

/** What a complete backup states about itself. */
export interface BackupSummary extends BackupTime {
  readonly head: SnapshotHead
  readonly bytes: number
}

/** Verifies a backup as it passes through, in constant memory: every checksum, the state digest and the hash chain. */
export class BackupVerifier {
  readonly #staging: StagingArea
  #bytes = 0

  /** `onRow` receives each verified row. */
  constructor(onRow: (key: Key, value: Value) => void = () => {}) {
    const batch: VolumeBatch = { put: onRow, del: () => {}, commit: async () => {} }
    this.#staging = new StagingArea({ batch: () => batch }, FIRST_LIVE)
  }

  /** Valid once `pass` has ended without an error. */
  get summary(): BackupSummary {
    return { head: this.#staging.head!, bytes: this.#bytes, ...this.#staging.time }
  }

  /** Yields the backup, verifying each chunk first. Throws a StorageError unless it is one complete backup. */
  async *pass(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      for await (const chunk of backupChunks(pieces)) {
        await this.#staging.add(chunk)
        const bytes = Buffer.concat([...(this.#bytes === 0 ? [MAGIC] : []), lengthPrefix(chunk), chunk])
        this.#bytes += bytes.length
        yield bytes
      }
      if (!this.#staging.complete) throw new CorruptionError('The backup is cut off: its end is missing.')
    } catch (error) {
      throw error instanceof CorruptionError ? new StorageError('BAD_COPY', error.message, { cause: error }) : error
    }
  }
}

/** Splits a backup byte stream into chunks. Throws a StorageError (BAD_COPY). */
export async function* backupChunks(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let bytes: Buffer = Buffer.alloc(0)
  let magicSeen = false
  let read = 0
  for await (const piece of pieces) {
    bytes = bytes.length === 0 ? Buffer.from(piece) : Buffer.concat([bytes, piece])
    if (!magicSeen) {
      if (bytes.length < MAGIC.length) continue
      if (Buffer.compare(bytes.subarray(0, MAGIC.length), MAGIC) !== 0) {
        throw new StorageError('BAD_COPY', 'This is not a backup of Leasehold.')
      }
      magicSeen = true
      read = MAGIC.length
      bytes = bytes.subarray(MAGIC.length)
    }
    while (bytes.length >= LENGTH_BYTES) {
      const length = getU32(bytes, 0)
      if (length === 0 || length > CHUNK_BYTES_MAX) {
        throw new StorageError('BAD_COPY', `The backup is damaged at byte ${read}.`)
      }
      if (bytes.length < LENGTH_BYTES + length) break
      yield bytes.subarray(LENGTH_BYTES, LENGTH_BYTES + length)
      bytes = bytes.subarray(LENGTH_BYTES + length)
      read += LENGTH_BYTES + length
    }
  }
  if (!magicSeen) throw new StorageError('BAD_COPY', 'This is not a backup of Leasehold.')
  if (bytes.length > 0)
    throw new StorageError('BAD_COPY', `The backup is cut off: it ends at byte ${read + bytes.length}.`)
}
