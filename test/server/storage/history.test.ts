/** Reading a long history: index blocks, bounded pages, trimming and localized corruption. */
import { historySeq, type ProtocolError } from '@leasehold/protocol'
import { MemoryDisk, type Store } from '@leasehold/server/storage'
import t from '#tap'
import { allEvents, bootstrapped, eventOf, openOn } from './support/fixtures.js'

const EVENTS = 20_000
const BATCH = 50

/** Writes a history in which every thousandth event is named `rare`. */
async function write(): Promise<MemoryDisk> {
  const disk = await bootstrapped(new MemoryDisk())
  const opened = await openOn(disk)
  for (let first = 1; first <= EVENTS; first += BATCH) {
    const events = Array.from({ length: BATCH }, (_, at) => {
      const seq = first + at
      return eventOf(seq, seq % 1_000 === 0 ? 'rare' : `busy/${seq % 600}`)
    })
    opened.store.stageEvents(events)
    await opened.flush()
  }
  await opened.store.close()
  return disk
}

const written = await write()

async function longHistory() {
  const disk = written.copy({ unsynced: 'kept' })
  return { disk, ...(await openOn(disk)) }
}

const seqs = (events: readonly { seq: number }[]) => events.map(({ seq }) => seq)
const RARE = Array.from({ length: EVENTS / 1_000 }, (_, at) => (at + 1) * 1_000)

/** Rows of a kind, by the letter in their keys. */
function rowsOf(disk: MemoryDisk, kind: string) {
  return disk.rows().filter(([key]) => key[1] === kind.charCodeAt(0))
}

async function reopen(disk: MemoryDisk, store: Store) {
  await store.close()
  return openOn(disk)
}

t.test('reads a long history by page, name and prefix, before and after a restart', async (t) => {
  const { disk, store } = await longHistory()
  t.ok(rowsOf(disk, 'f').length >= 4, 'there are closed blocks')
  for (const opening of ['first', 'second']) {
    const now = opening === 'first' ? store : (await reopen(disk, store)).store
    t.equal((await allEvents(now, {}, 1_000)).length, EVENTS)
    t.same(seqs(await allEvents(now, { name: 'rare' })), RARE)
    t.same(seqs(await allEvents(now, { prefix: 'rar' })), RARE)
    t.same(await allEvents(now, { name: 'absent' }), [])
    const page = await now.readEvents({ after: historySeq(4_242), limit: 10 })
    t.same(
      seqs(page.events),
      Array.from({ length: 10 }, (_, at) => 4_243 + at),
    )
    t.equal(page.next, 4_252)
    t.equal((await now.readEvents({ after: historySeq(EVENTS - 1), limit: 10 })).next, null)
    t.same(await now.readEvents({ after: historySeq(EVENTS), limit: 10 }), { events: [], next: null })
  }
})

t.test('a query by name uses the index and reads only matching segments', async (t) => {
  const { disk, store } = await longHistory()
  const { store: again } = await reopen(disk, store)
  // Deleting the segments that lack the name must not affect the query.
  const matching = new Set(RARE.map((seq) => Math.floor((seq - 1) / BATCH) * BATCH + 1))
  const segments = rowsOf(disk, 'a')
  t.equal(segments.length, EVENTS / BATCH)
  for (const [key] of segments) if (!matching.has(Buffer.from(key).readUInt32BE(6))) disk.damageRow(key, null)
  t.same(seqs(await allEvents(again, { name: 'rare' })), RARE)
  await t.rejects(allEvents(again), { code: 'AUDIT_CORRUPT' })
  await again.close()
})

t.test('a page does bounded work, and the next page resumes where it stopped', async (t) => {
  const { store } = await longHistory()
  const page = await store.readEvents({ after: historySeq(0), limit: 1_000, prefix: 'absent' })
  t.same(page.events, [])
  t.ok(page.next !== null && page.next < EVENTS, `stopped after ${page.next}`)
  t.same(seqs(await allEvents(store, { prefix: 'rare' }, 2)), RARE)
  await store.close()
})

t.test('events are readable while staged and while their batch is in flight', async (t) => {
  const { store, flush } = await openOn(await bootstrapped(new MemoryDisk()))
  store.stageEvents([eventOf(1, 'a'), eventOf(2, 'b')])
  const flushed = flush()
  store.stageEvents([eventOf(3, 'a')])
  t.same(seqs(await allEvents(store)), [1, 2, 3])
  t.same(seqs(await allEvents(store, { name: 'a' })), [1, 3])
  await flushed
  t.same(seqs(await allEvents(store, { name: 'a' })), [1, 3])
  t.throws(() => store.stageEvents([eventOf(5)]), /event 5 does not follow 3/)
  await store.close()
})

t.test('trimming hides events at once and deletes their rows later', async (t) => {
  const { disk, store, flush } = await longHistory()
  const before = { segments: rowsOf(disk, 'a').length, blocks: rowsOf(disk, 'f').length, bytes: store.history.bytes }
  store.stageTrimHistory(historySeq(10_000))
  t.equal(store.history.first, 10_001)
  t.ok(store.history.bytes < 0.7 * before.bytes, 'trimmed bytes are not counted')
  t.same(seqs(await allEvents(store, {}, 1_000))[0], 10_001)
  t.same(seqs(await allEvents(store, { name: 'rare' })), RARE.slice(10))
  for (let round = 0; round < 5; round += 1) {
    await flush()
    await new Promise(setImmediate)
  }
  t.ok(rowsOf(disk, 'a').length < 0.7 * before.segments, 'segments are deleted')
  t.ok(rowsOf(disk, 'f').length < before.blocks, 'index blocks are deleted')
  const { store: again } = await reopen(disk, store)
  t.match(again.history, { first: 10_001, last: EVENTS })
  t.equal((await allEvents(again, {}, 1_000)).length, 10_000)
  await again.close()
})

t.test('a corrupt segment fails only the pages that include it, with AUDIT_CORRUPT', async (t) => {
  const { disk, store } = await longHistory()
  const at = 7_001
  const [key, value] = rowsOf(disk, 'a').find(([key]) => Buffer.from(key).readUInt32BE(6) === at)!
  const { store: again } = await reopen(disk, store)
  const flipped = Uint8Array.from(value)
  flipped[200]! ^= 4
  for (const damage of [flipped, null]) {
    disk.damageRow(key, damage)
    const page = await again.readEvents({ after: historySeq(at + BATCH), limit: 5 })
    t.same(seqs(page.events)[0], at + BATCH + 1)
    t.equal((await again.readEvents({ after: historySeq(at - 7), limit: 5 })).events.length, 5)
    const error = await again.readEvents({ after: historySeq(at - 2), limit: 5 }).catch((error: ProtocolError) => error)
    t.match(error, { code: 'AUDIT_CORRUPT' })
    t.same(seqs(await allEvents(again, { name: 'rare' })), RARE)
  }
  await again.close()
})

t.test('events are still found when their index blocks are lost', async (t) => {
  const { disk, store } = await longHistory()
  const blocks = rowsOf(disk, 'f')
  disk.damageRow(blocks[1]![0], null)
  const flipped = Uint8Array.from(blocks[3]![1])
  flipped[flipped.length - 1]! ^= 1
  disk.damageRow(blocks[3]![0], flipped)
  for (const opening of ['first', 'second']) {
    const now = opening === 'first' ? store : (await reopen(disk, store)).store
    t.same(seqs(await allEvents(now, { name: 'rare' })), RARE)
    t.equal((await allEvents(now, {}, 1_000)).length, EVENTS)
  }
})
