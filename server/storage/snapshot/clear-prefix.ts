/** Deletes the rows under the inactive prefix: state that a snapshot replaced, or the remains of an aborted one. */
import type { Key, Value, Volume } from '../../ports/index.js'

/** The live prefix alternates between 1 and 2. */
export function otherPrefix(live: number): number {
  return live === 1 ? 2 : 1
}

const CHUNK_ROWS = 512

/** Deletes in bounded batches. Returns early once `stopped` is true; the next call starts over. */
export async function clearPrefix(volume: Volume, prefix: number, stopped: () => boolean = () => false): Promise<void> {
  const range = { from: Uint8Array.of(prefix), to: Uint8Array.of(prefix + 1), chunkRows: CHUNK_ROWS }
  for await (const chunk of untilReadError(volume.scan(range))) {
    if (stopped()) return
    const batch = volume.batch()
    for (const [key] of chunk) batch.del(key)
    await batch.commit()
  }
}

/** Ends the scan at a read error. The unreadable rows stay behind, but they are not needed. */
async function* untilReadError(scan: AsyncIterable<readonly (readonly [Key, Value])[]>) {
  const chunks = scan[Symbol.asyncIterator]()
  try {
    for (;;) {
      const next = await chunks.next().catch(() => null)
      if (next === null || next.done) return
      yield next.value
    }
  } finally {
    await chunks.return?.()
  }
}
