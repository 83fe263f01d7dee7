/** Bootstrap: the pending identity of a new directory, and its first log entry. */

import { join } from 'node:path'
import { logIndex, term } from '@leasehold/protocol'
import { LevelDisk } from '@leasehold/server/leveldb'
import type { Disk } from '@leasehold/server/ports'
import {
  bootstrapDirectory,
  MemoryDisk,
  openStore,
  readPendingIdentity,
  writePendingIdentity,
} from '@leasehold/server/storage'
import t from '#tap'
import { allEntries, entryOf, IDENTITY, openOn } from './support/fixtures.js'

const PENDING = { memberId: 'n1', directoryId: 'd-7' }
const BOOTSTRAP = entryOf(1, { commands: 2, salt: 'configuration' })

const disks: [string, (path: string) => Disk][] = [
  ['in RAM', () => new MemoryDisk()],
  ['on LevelDB', (path) => new LevelDisk(path)],
]

for (const [diskName, createDisk] of disks) {
  t.test(`a pending directory keeps its id across restarts and through bootstrap: ${diskName}`, async (t) => {
    const disk = createDisk(join(t.testdir({}), 'data'))
    t.equal(await readPendingIdentity(disk), null)
    await writePendingIdentity(disk, PENDING)
    t.same(await readPendingIdentity(disk), PENDING)
    t.same(await readPendingIdentity(disk), PENDING)
    await t.rejects(openStore(disk, { tables: [], memberId: 'n1', fatal: () => {} }), { code: 'NOT_FORMED' })
    await bootstrapDirectory(disk, { ...PENDING, clusterId: 'c' }, BOOTSTRAP)
    await t.rejects(readPendingIdentity(disk), { code: 'EXISTS' })
    await t.rejects(writePendingIdentity(disk, PENDING), { code: 'EXISTS' })
    const { store, flush } = await openOn(disk)
    t.match(store.recovered, {
      identity: { ...PENDING, clusterId: 'c' },
      hardState: { term: 1, votedFor: null },
      checkpointIndex: 0,
      firstIndex: 1,
      lastIndex: 1,
      lastTimeMs: BOOTSTRAP.timeMs,
      terms: [
        { term: 0, from: 0 },
        { term: 1, from: 1 },
      ],
    })
    t.same(await allEntries(store), [BOOTSTRAP])
    store.stageHardState({ term: term(2), votedFor: 'n1@d-7' })
    store.stageEntries([entryOf(2, { term: 2 })])
    await flush()
    await store.close()
    const again = await openOn(disk)
    t.same(again.store.recovered.hardState, { term: 2, votedFor: 'n1@d-7' })
    t.same(await allEntries(again.store), [BOOTSTRAP, entryOf(2, { term: 2 })])
    await again.store.close()
  })
}

t.test('after a crash during bootstrap, the directory keeps its id and accepts another first entry', async (t) => {
  const disk = new MemoryDisk()
  await writePendingIdentity(disk, PENDING)
  const left: MemoryDisk[] = []
  disk.before = () => {
    left.push(disk.copy({ unsynced: 'lost' }))
  }
  await bootstrapDirectory(disk, { ...PENDING, clusterId: 'c' }, BOOTSTRAP)
  t.equal(left.length, 5)
  const other = entryOf(1, { commands: 1, salt: 'another' })
  for (const copy of left) {
    t.same(await readPendingIdentity(copy), PENDING)
    await bootstrapDirectory(copy, { ...PENDING, clusterId: 'other' }, other)
    const { store } = await openOn(copy)
    t.equal(store.recovered.identity.clusterId, 'other')
    t.same(await allEntries(store), [other])
    await store.close()
  }
})

t.test('rejects a first entry that is not entry 1 of term 1', async (t) => {
  await t.rejects(bootstrapDirectory(new MemoryDisk(), IDENTITY, entryOf(2)), { message: /begins with entry 1/ })
  await t.rejects(bootstrapDirectory(new MemoryDisk(), IDENTITY, entryOf(1, { term: 2 })), {
    message: /begins with entry 1/,
  })
})

t.test('bootstrap without a first entry leaves an empty log', async (t) => {
  const disk = new MemoryDisk()
  await bootstrapDirectory(disk, IDENTITY)
  const { store } = await openOn(disk)
  t.match(store.recovered, { hardState: { term: 0, votedFor: null }, firstIndex: 1, lastIndex: 0 })
  t.equal(store.recovered.terms[0]!.from, logIndex(0))
  await store.close()
})
