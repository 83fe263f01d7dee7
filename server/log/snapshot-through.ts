/** Opens a snapshot that includes a given entry, for a backup. */
import { type LogIndex, ProtocolError } from '@leasehold/protocol'
import type { OutgoingSnapshot, Store } from '../storage/index.js'

/** `checkpoint` makes the applied state durable, unless a snapshot is being installed: then this rejects. */
export async function snapshotThrough(
  index: LogIndex,
  store: Store,
  checkpoint: () => Promise<void>,
): Promise<OutgoingSnapshot> {
  await checkpoint()
  const snapshot = await store.snapshot()
  if (snapshot.head.index >= index) return snapshot
  await snapshot.close()
  throw new ProtocolError('NO_QUORUM', 'this member is installing a snapshot; try again, or use another member')
}
