/** Streams a snapshot in the backup format. */
import { Readable } from 'node:stream'
import { backupBytes, type OutgoingSnapshot } from '../storage/index.js'

/** Closes the snapshot with the stream, even if nothing was read: an open snapshot blocks log trimming. */
export function backupStream(snapshot: OutgoingSnapshot, takenAtMs: number): Readable {
  const stream = Readable.from(backupBytes(snapshot, takenAtMs), { objectMode: false })
  return stream.once('close', () => snapshot.close().catch(() => {}))
}
