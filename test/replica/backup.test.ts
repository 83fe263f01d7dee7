/** A backup includes every write that was acknowledged before it began, or it is rejected. */
import { OK } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import { MemoryDisk, openStore, restoreBackup } from '@leasehold/server/storage'
import t from 'tap'
import { backupStream } from '#server/member/backup-stream.js'
import { until } from '../support/until.js'
import { Cluster, type Member } from './support/cluster.js'
import { acquire } from './support/commands.js'

/** The state of a cluster that is restored from this member's backup. */
async function restored(cluster: Cluster, member: Member): Promise<Machine> {
  const stream = backupStream(await cluster.until(member.log.currentSnapshot()), 1)
  const [disk, machine] = [new MemoryDisk(), new Machine()]
  const identity = { clusterId: 'new', memberId: 'n9', directoryId: 'd9' }
  await restoreBackup(disk.mount(), stream, { identity, wallMs: 1, machine: () => new Machine(), peerAddress: 'n9:1' })
  await openStore(disk.mount(), { tables: machine.tables, memberId: 'n9', fatal: (error) => t.error(error) })
  return machine
}

for (const count of [1, 3, 5]) {
  t.test(`${count} members: each one's backup has the write that was just acknowledged`, async (t) => {
    const cluster = await Cluster.of(count)
    for (const member of cluster.members) {
      t.equal((await cluster.leader.call(acquire(member.id))).code, OK)
      t.ok((await restored(cluster, member)).lease(member.id), member.id)
    }
  })
}

const isolate = (cluster: Cluster, member: Member): void => {
  for (const other of cluster.members) if (other !== member) cluster.network.cut(member.peer, other.peer, false)
}
const remove = (cluster: Cluster, { id }: Member): Promise<void> =>
  cluster.until(cluster.leader.replica.changeMembers({ kind: 'remove', member: id }))

for (const [what, lose] of [
  ['partitioned', isolate],
  ['removed', remove],
] as const) {
  for (const role of ['leader', 'follower'] as const) {
    t.test(`a ${what} ${role} rejects a backup`, async (t) => {
      const cluster = await Cluster.of(3)
      const member = role === 'leader' ? cluster.leader : cluster.followers[0]!
      await lose(cluster, member)
      if (what === 'partitioned') await t.rejects(restored(cluster, member), { code: 'NO_QUORUM' }, 'before it notices')
      await cluster.run(3_000)
      t.equal((await cluster.leader.call(acquire('later'))).code, OK)
      await t.rejects(restored(cluster, member), { code: 'NO_QUORUM' })
    })
  }
}

t.test('a backup that is abandoned before its first byte releases its snapshot', async (t) => {
  const cluster = await Cluster.of(1)
  const snapshot = await cluster.until(cluster.leader.log.currentSnapshot())
  const close = t.capture(snapshot, 'close', snapshot.close)
  backupStream(snapshot, 1).destroy()
  await until(() => close.calls.length > 0)
  t.pass('closed')
})
