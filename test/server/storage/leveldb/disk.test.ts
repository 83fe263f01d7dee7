import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { clusterMs, logIndex } from '@leasehold/protocol'
import { LevelDisk } from '@leasehold/server/leveldb'
import { crc32c, StorageError } from '@leasehold/server/storage'
import t from '#tap'
import { allEntries, bootstrapped, entryOf, openOn, PlainTable } from '../support/fixtures.js'

async function storageErrorOf(work: Promise<unknown>): Promise<StorageError> {
  const error = await work.then(
    () => new Error('expected a StorageError, but the call succeeded'),
    (reason: unknown) => reason,
  )
  if (!(error instanceof StorageError)) throw error
  return error
}

t.test('a directory can be bootstrapped only once, and records its owner while open', async (t) => {
  const path = join(t.testdir({}), 'data')
  const disk = await bootstrapped(new LevelDisk(path))
  t.equal((await storageErrorOf(bootstrapped(new LevelDisk(path)))).code, 'EXISTS')
  const { store, flush } = await openOn(disk)
  t.same(readdirSync(path).sort(), ['identity', 'owner', 'side', 'volume'])
  t.equal(readFileSync(join(path, 'owner'), 'utf8'), `${process.pid}\n`)
  store.stageEntries([entryOf(1)])
  await flush()
  await store.close()
  await store.close()
  t.same(readdirSync(path).sort(), ['identity', 'side', 'volume'])
})

t.test('rejects a foreign directory and leaves it unchanged', async (t) => {
  const path = t.testdir({ foreign: { 'notes.txt': 'mine' }, file: 'a file' })
  t.match(await storageErrorOf(openOn(new LevelDisk(join(path, 'foreign')))), {
    code: 'NOT_OURS',
    message: /notes\.txt/,
  })
  t.match(await storageErrorOf(bootstrapped(new LevelDisk(join(path, 'foreign')))), { code: 'EXISTS' })
  t.match(await storageErrorOf(openOn(new LevelDisk(join(path, 'file')))), { code: 'NOT_OURS' })
  t.match(await storageErrorOf(openOn(new LevelDisk(join(path, 'absent')))), { code: 'NOT_FORMED' })
  t.same(readdirSync(join(path, 'foreign')), ['notes.txt'])
})

t.test('rejects an unwritable directory with READ_ONLY', async (t) => {
  t.match(await storageErrorOf(bootstrapped(new LevelDisk('/sys/leasehold'))), {
    code: 'READ_ONLY',
    message: /writable/,
  })
})

t.test('data from another version is a version error, not DAMAGED', async (t) => {
  const path = join(t.testdir({}), 'data')
  const written = new PlainTable('later')
  const { store, flush } = await openOn(await bootstrapped(new LevelDisk(path)), [written])
  store.stageEntries([entryOf(1)])
  written.set('key', 'value')
  store.stageCheckpoint(logIndex(1), clusterMs(10))
  await flush()
  await store.close()
  t.match(await storageErrorOf(openOn(new LevelDisk(path), [])), { code: 'NEWER_VERSION', message: /rows of "later"/ })
  const strict = new PlainTable('later')
  strict.load = () => {
    throw new Error('field 2 should be a whole number')
  }
  t.match(await storageErrorOf(openOn(new LevelDisk(path), [strict])), { code: 'NEWER_VERSION', message: /field 2/ })
  const identity = readFileSync(join(path, 'identity'))
  identity[identity.indexOf('leasehold') + 'leasehold'.length + 1] = 9
  identity.writeInt32BE(crc32c(identity, 4), 0)
  writeFileSync(join(path, 'identity'), identity)
  t.match(await storageErrorOf(openOn(new LevelDisk(path), [written])), { code: 'NEWER_VERSION', message: /format 9/ })
  identity.fill(
    1,
    identity.indexOf('leasehold') + 'leasehold'.length,
    identity.indexOf('leasehold') + 'leasehold'.length + 2,
  )
  identity.writeInt32BE(crc32c(identity, 4), 0)
  writeFileSync(join(path, 'identity'), identity)
  t.match(await storageErrorOf(openOn(new LevelDisk(path), [written])), { code: 'OLDER_VERSION', message: /format 1/ })
})

t.test('a volume without CURRENT is rejected, not replaced with an empty one', async (t) => {
  const path = join(t.testdir({}), 'data')
  const { store, flush } = await openOn(await bootstrapped(new LevelDisk(path)))
  store.stageEntries([entryOf(1)])
  await flush()
  await store.close()
  const current = join(path, 'volume', 'CURRENT')
  const content = readFileSync(current)
  rmSync(current)
  for (let start = 1; start <= 2; start += 1) {
    t.match(await storageErrorOf(openOn(new LevelDisk(path))), { code: 'MISSING_FILES', message: /CURRENT/ })
  }
  writeFileSync(current, content)
  const again = await openOn(new LevelDisk(path))
  t.same(await allEntries(again.store), [entryOf(1)])
  await again.store.close()
})

t.test('an interrupted bootstrap can be repeated', async (t) => {
  const path = join(t.testdir({}), 'data')
  const disk = new LevelDisk(path)
  const real = disk.replaceFile.bind(disk)
  let writes = 0
  disk.replaceFile = async (name, bytes) => {
    writes += 1
    if (writes === 3) throw new Error('the power is gone')
    await real(name, bytes)
  }
  await t.rejects(bootstrapped(disk), { code: 'DISK_FAILED' })
  t.match(await storageErrorOf(openOn(new LevelDisk(path))), { code: 'NOT_FORMED' })
  const { store } = await openOn(await bootstrapped(new LevelDisk(path)))
  await store.close()
})
