/** The store's free space, and the flush number that exposes a rolled-back directory. */

import { join } from 'node:path'
import { LevelDisk } from '@leasehold/server/leveldb'
import { MemoryDisk } from '@leasehold/server/storage'
import t from '#tap'
import { scratch } from '../../support/process.js'
import { bootstrapped, entryOf, openOn } from './support/fixtures.js'

t.test('reports the free space of its disk', async (t) => {
  const disk = new MemoryDisk()
  disk.capacityBytes = 100_000
  const { store, flush } = await openOn(await bootstrapped(disk))
  const before = await store.freeBytes()
  store.stageEntries([entryOf(1, { commands: 20, salt: 'x' })])
  await flush()
  const after = await store.freeBytes()
  t.ok(before < 100_000 && after < before - 400, `${before}, then ${after}`)
  await store.close()
  const path = scratch(t)
  const real = await openOn(await bootstrapped(new LevelDisk(join(path, 'data'))))
  const free = await real.store.freeBytes()
  t.ok(free > 0 && Number.isFinite(free), `${free} bytes`)
  await real.store.close()
})

t.test('a rolled-back directory reports a lower flush number', async (t) => {
  const disk = await bootstrapped(new MemoryDisk())
  const { store, flush } = await openOn(disk)
  const reported: number[] = [store.flushes]
  let older = disk
  for (let index = 1; index <= 4; index += 1) {
    store.stageEntries([entryOf(index)])
    const flushed = flush()
    t.equal(store.flushes, reported.at(-1), 'a batch in flight is not counted')
    await flushed
    reported.push(store.flushes)
    if (index === 2) older = disk.copy({ unsynced: 'kept' })
  }
  t.same(
    reported,
    [0, 1, 2, 3, 4].map((more) => reported[0]! + more),
  )
  await store.close()
  const same = await openOn(disk)
  t.equal(same.store.recovered.flushes, reported.at(-1))
  await same.store.close()
  const back = await openOn(older)
  t.equal(back.store.recovered.flushes, reported[2], 'it is consistent and opens; only peers can detect the rollback')
  await back.store.close()
})
