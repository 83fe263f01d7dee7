/** A fresh volume is not empty: storage and operating systems put entries in its root. They must not block its use. */
import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { LevelDisk } from '@leasehold/server/leveldb'
import { bootstrapEntry, Machine } from '@leasehold/server/machine'
import {
  backupBytes,
  bootstrapDirectory,
  directoryState,
  openStore,
  recoverLostQuorum,
  restoreBackup,
  SIDECAR_FILE,
} from '@leasehold/server/storage'
import { recoverDirectory } from '#server/member/recover-directory.js'
import t, { containing, type Test } from '#tap'

const SYSTEM_ENTRIES = [
  ...['lost+found', '.snapshot', '.snapshots', '.zfs', '@eaDir', '#recycle', 'aquota.user', '.nfs000000000012abcd'],
  ...['.DS_Store', '._.DS_Store', '.Trashes', '.Trash-1000', 'System Volume Information', '$RECYCLE.BIN'],
]
const IDENTITY = { clusterId: 'old', memberId: 'n1', directoryId: 'd1' }
const NEW_CLUSTER = {
  identity: { ...IDENTITY, clusterId: 'new' },
  wallMs: 1_700_000_000_000,
  machine: () => new Machine(),
  peerAddress: 'host:7421',
}

function volume(root: string, name: string, entries = SYSTEM_ENTRIES): string {
  for (const entry of entries) mkdirSync(join(root, name, entry), { recursive: true })
  return join(root, name)
}

const open = (path: string) =>
  openStore(new LevelDisk(path), { tables: new Machine().tables, memberId: 'n1', fatal: () => {} })

async function opensUntouched(t: Test, path: string): Promise<void> {
  await (await open(path)).close()
  const names = readdirSync(path)
  t.same(
    SYSTEM_ENTRIES.filter((entry) => !names.includes(entry)),
    [],
  )
}

t.test('a volume with system entries can be bootstrapped, restored into and recovered', async (t) => {
  const root = t.testdir({})
  const first = volume(root, 'first')
  t.equal(await directoryState(new LevelDisk(first)), 'empty')
  await t.rejects(open(first), { code: 'NOT_FORMED' })
  const configuration = { voters: ['n1@d1'], outgoing: [], learners: [], addresses: { 'n1@d1': 'host:7421' } }
  await bootstrapDirectory(new LevelDisk(first), IDENTITY, bootstrapEntry(configuration))
  await opensUntouched(t, first)

  const recovered = volume(root, 'recovered')
  await recoverLostQuorum(new LevelDisk(first), new LevelDisk(recovered), NEW_CLUSTER)
  await opensUntouched(t, recovered)

  const restored = volume(root, 'restored')
  const store = await open(recovered)
  await restoreBackup(new LevelDisk(restored), backupBytes(await store.snapshot()), NEW_CLUSTER)
  await store.close()
  await opensUntouched(t, restored)

  rmSync(join(restored, SIDECAR_FILE))
  await recoverDirectory(restored, { ...NEW_CLUSTER, memberId: 'n1', directoryId: 'd2', standalone: ['meta'] })
  await opensUntouched(t, restored)
})

t.test('other entries, hidden or not, still mark a directory as used by something else', async (t) => {
  const root = t.testdir({})
  for (const foreign of ['.git', '.ssh', 'snapshot', '.snapshot.bak']) {
    const path = volume(root, `with${foreign}`, ['.snapshot', foreign])
    await t.rejects(open(path), { code: 'NOT_OURS', message: containing(`"${foreign}"`) })
  }
})
