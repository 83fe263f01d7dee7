/** MemoryDisk has exactly the faults that its caller injects. */
import { logIndex, term } from '@leasehold/protocol'
import { type DiskStep, diskError, MemoryDisk, openStore } from '@leasehold/server/storage'
import t from '#tap'
import { seededDraw } from '../../support/random.js'
import { allEntries, bootstrapped, entryOf, openOn } from './support/fixtures.js'

const bytes = (text: string) => Buffer.from(text)
const LOW = bytes('\0')
const HIGH = bytes('\xff')

/** The number of log entries that a store recovers from the disk. */
async function countEntries(disk: MemoryDisk): Promise<number> {
  const { store } = await openOn(disk)
  const entries = await allEntries(store)
  await store.close()
  return entries.length
}

/** Flushes entries 1 and 2, and leaves the flush of entry 3 hanging. */
async function hangFlush() {
  const disk = await bootstrapped(new MemoryDisk())
  const failures: Error[] = []
  const store = await openStore(disk.mount(), { tables: [], memberId: 'n1', fatal: (error) => failures.push(error) })
  for (const index of [1, 2]) {
    store.stageEntries([entryOf(index)])
    await new Promise<void>((resolve) => store.flush(resolve))
  }
  disk.before = (step) => (step.kind === 'commit' ? new Promise(() => {}) : undefined)
  store.stageEntries([entryOf(3)])
  let done = 0
  store.flush(() => {
    done += 1
  })
  return { disk, store, failures, done: () => done }
}

for (const applied of [false, true]) {
  t.test(`a batch in flight at a crash is ${applied ? 'applied' : 'lost'} atomically`, async (t) => {
    const { disk, store, failures, done } = await hangFlush()
    const asked: DiskStep[] = []
    disk.crash({
      applied: (step) => {
        asked.push(step)
        return applied
      },
    })
    disk.before = () => {}
    await store.close()
    t.same(asked, [{ kind: 'commit', puts: 2, dels: 0 }])
    t.match(failures, [{ message: 'this disk has crashed' }])
    t.equal(done(), 0, 'nothing is acknowledged')
    t.equal(await countEntries(disk), applied ? 3 : 2)
  })
}

t.test('a handle mounted before a crash has no effect after it', async (t) => {
  const disk = await bootstrapped(new MemoryDisk())
  const old = disk.mount()
  disk.crash()
  await t.rejects(old.openVolume({ create: false }), { message: 'this disk has crashed' })
  await t.rejects(old.replaceFile('identity', LOW), { message: 'this disk has crashed' })
  const fresh = disk.mount()
  const volume = await fresh.openVolume({ create: false })
  await old.close()
  await t.rejects(fresh.openVolume({ create: false }), { code: 'IN_USE' })
  await volume.close()
})

t.test('losing synced batches is detected as LOST_TAIL', async (t) => {
  const disk = await bootstrapped(new MemoryDisk())
  const { store, flush } = await openOn(disk)
  for (let index = 1; index <= 3; index += 1) {
    store.stageEntries([entryOf(index)])
    store.stageHardState({ term: term(index), votedFor: null })
    await flush()
  }
  const { lastIndex } = store.recovered
  t.equal(lastIndex, logIndex(0))
  disk.crash({ lostBatches: 2 })
  await t.rejects(openOn(disk), { code: 'LOST_TAIL' })
})

t.test('the caller chooses whether unsynced file writes survive a crash', async (t) => {
  for (const kept of [false, true]) {
    const disk = new MemoryDisk()
    const sectors = await disk.openSectors('side', { create: true, initial: bytes('....') })
    await sectors.write(0, bytes('ab'), { sync: true })
    await sectors.write(2, bytes('cd'), { sync: false })
    disk.crash({ kept: () => kept })
    await t.rejects(async () => sectors.write(0, bytes('x'), { sync: true }), { message: /closed/ })
    t.equal(Buffer.from((await disk.readFile('side'))!).toString(), kept ? 'abcd' : 'ab..')
  }
})

t.test('an injected EIO or ENOSPC fails the step with no effect', async (t) => {
  const disk = new MemoryDisk()
  const volume = await disk.openVolume({ create: true })
  const put = async (text: string) => {
    const batch = volume.batch()
    batch.put(bytes(text), bytes(text))
    await batch.commit()
  }
  disk.before = () => {
    throw diskError('EIO')
  }
  await t.rejects(put('a'), { code: 'DISK_FAILED' })
  disk.before = async () => {
    throw diskError('ENOSPC')
  }
  await t.rejects(put('b'), { code: 'DISK_FULL' })
  disk.before = () => {}
  disk.beforeRead = () => {
    throw diskError('EIO')
  }
  await t.rejects(volume.get(bytes('a')), { code: 'DISK_FAILED' })
  const scan = volume.scan({ from: LOW, to: HIGH })[Symbol.asyncIterator]()
  t.same(await scan.next(), { done: true, value: undefined }, 'there is nothing to read')
  disk.beforeRead = () => {}
  disk.capacityBytes = 5
  t.equal(await disk.freeBytes(), 5)
  await put('cc')
  t.equal(await disk.freeBytes(), 1)
  await t.rejects(put('d'), { code: 'DISK_FULL' })
  t.equal(await volume.get(bytes('d')), undefined)
})

t.test('a scan returns rows in key order, forward or reverse, as of its start', async (t) => {
  const disk = new MemoryDisk()
  const volume = await disk.openVolume({ create: true })
  const random = seededDraw(3)
  const names = new Set<string>()
  for (let round = 0; round < 40; round += 1) {
    const batch = volume.batch()
    for (let left = round % 5 === 0 ? 90 : 3; left > 0; left -= 1) {
      const name = `${Math.floor(random() * 500)}`
      if (random() < 0.3) {
        batch.del(bytes(name))
        names.delete(name)
      } else {
        batch.put(bytes(name), bytes(name))
        names.add(name)
      }
    }
    await batch.commit()
    for (const reverse of [false, true]) {
      const found: string[] = []
      for await (const chunk of volume.scan({ from: LOW, to: HIGH, reverse, chunkRows: 100 })) {
        for (const [key] of chunk) found.push(Buffer.from(key).toString())
        if (found.length > 100) continue
        const other = volume.batch()
        other.put(bytes('+'), LOW)
        await other.commit()
      }
      const wanted = [...names].sort()
      t.same(found, reverse ? wanted.reverse() : wanted)
      disk.damageRow(bytes('+'), null)
    }
  }
})

t.test('flipBit is deterministic and can reach every bit', async (t) => {
  const disk = new MemoryDisk()
  const volume = await disk.openVolume({ create: true })
  const batch = volume.batch()
  batch.put(bytes('key'), bytes('value'))
  await batch.commit()
  await disk.replaceFile('file', bytes('file'))
  t.equal(disk.copy({ unsynced: 'lost' }).flipBit(0), 'file file')
  t.equal(disk.copy({ unsynced: 'lost' }).flipBit(0.4), 'key 6b6579')
  t.equal(disk.copy({ unsynced: 'lost' }).flipBit(0.999), 'value of 6b6579')
  const seen = new Set<string>()
  for (let bit = 0; bit < 96; bit += 1) {
    const copy = disk.copy({ unsynced: 'lost' })
    copy.flipBit(bit / 96)
    const rows = copy
      .rows()
      .map(([key, value]) => [Buffer.from(key).toString('hex'), Buffer.from(value).toString('hex')])
    const file = (await copy.readFile('file'))!
    seen.add(JSON.stringify([rows, Buffer.from(file).toString('hex')]))
  }
  t.equal(seen.size, 96)
  t.equal(new MemoryDisk().flipBit(0.5), null)
})

t.test('a flipped bit anywhere in a directory is either rejected or harmless', async (t) => {
  const disk = await bootstrapped(new MemoryDisk())
  const { store, flush } = await openOn(disk)
  for (let index = 1; index <= 5; index += 1) {
    store.stageEntries([entryOf(index, { commands: 2, salt: 'x' })])
    await flush()
  }
  await store.close()
  const random = seededDraw(11)
  let refused = 0
  for (let round = 0; round < 300; round += 1) {
    const copy = disk.copy({ unsynced: 'kept' })
    const hit = copy.flipBit(random())
    const found = await countEntries(copy).catch((error: { code?: string }) => error.code ?? `${error}`)
    if (typeof found === 'string') refused += 1
    if (found !== 5 && !/^(DAMAGED|NOT_OURS|NEWER_VERSION|OLDER_VERSION|LOST_TAIL)$/.test(`${found}`)) {
      t.fail(`${hit}: ${found}`)
    }
  }
  t.ok(refused > 100, `${refused} refused`)
})
