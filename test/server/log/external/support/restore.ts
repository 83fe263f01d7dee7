/** The operator's commands that create a new data directory: `restore` and `recover quorum`. */
import { Machine } from '@leasehold/server/machine'
import { backupBytes, MemoryDisk, recoverLostQuorum, restoreBackup } from '@leasehold/server/storage'
import type { Member } from './member.js'

const optionsFor = ({ cluster, clock }: Member, memberId: string) => {
  const id = Buffer.from(cluster.random.bytes(8)).toString('hex')
  const identity = { clusterId: id, memberId, directoryId: id }
  return { identity, wallMs: clock.wallMs(), machine: () => new Machine(), peerAddress: `${memberId}:1` }
}

/** Takes a backup from a running member, and restores it into a new directory for `memberId`. */
export async function restoredFrom(member: Member, memberId: string): Promise<MemoryDisk> {
  const disk = new MemoryDisk()
  const snapshot = await member.cluster.until(member.log.currentSnapshot())
  await restoreBackup(disk.mount(), backupBytes(snapshot), optionsFor(member, memberId))
  await snapshot.close()
  return disk
}

/** Replaces a stopped member's directory with the one that `recover quorum` creates from it. */
export async function recoverQuorum(member: Member): Promise<void> {
  const disk = new MemoryDisk()
  await recoverLostQuorum(member.disk.mount(), disk.mount(), optionsFor(member, member.name))
  member.disk = disk
}
