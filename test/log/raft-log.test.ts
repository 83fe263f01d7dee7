import { clusterMs, INTERNAL_OP, logIndex, run, term, wallMs } from '@leasehold/protocol'
import { type Draft, type LogFollower, RaftLog } from '@leasehold/server/log'
import { silent } from '@leasehold/server/ports'
import t from 'tap'
import { FakeStore } from '../replica/support/fakes.js'
import { realRandom } from '../support/real.js'
import { VirtualClock } from '../support/virtual-clock.js'

const beat = (timeMs: number): Draft => ({
  timeMs: clusterMs(timeMs),
  wallMs: wallMs(0),
  member: 'm',
  run: run(0),
  batch: 0,
  commands: [{ op: INTERNAL_OP.beat }],
})

/** A single-member log on a fake store, whose flushes the test can hold and release. */
function alone(store = new FakeStore()) {
  const told: string[] = []
  const fatals: Error[] = []
  const follower: LogFollower = {
    configuration: null,
    format: 1,
    apply: (entry) => told.push(`apply ${entry.index}`),
    lead: (leads, baseMs) => told.push(`lead ${leads} at ${baseMs}`),
    follow: (_term, leader) => told.push(`follow ${leader}`),
    room: () => told.push('room'),
    flushing: () => {},
    flushed: () => {},
    forwarded: () => {},
    linked: () => {},
    checkpoint: () => {},
    replacement: () => [],
    installed: () => {},
  }
  const fatal = (error: Error) => void fatals.push(error)
  const parts = { store, clock: new VirtualClock(), random: realRandom, telemetry: silent, transport: null, fatal }
  return { told, fatals, follower, store, log: new RaftLog(parts) }
}

/** A log that is the leader and has applied its first entry. */
async function leading() {
  const world = alone()
  world.store.held = true
  await world.log.start(world.follower)
  world.store.release()
  world.log.append([beat(1)])
  world.store.release()
  world.told.length = 0
  return world
}

t.test('a single member becomes leader only after its new term is on disk', async (t) => {
  const { told, follower, store, log } = alone()
  store.held = true
  await t.rejects(log.readBarrier(), { code: 'NO_QUORUM' })
  await log.start(follower)
  t.equal(log.leading, false)
  t.equal(log.ready, false)
  t.throws(() => log.append([beat(0)]), /only a leader/)
  store.release()
  t.same(
    told.filter((line) => line.startsWith('lead')),
    ['lead 1 at 0'],
  )
  t.match(log.status, { term: term(1), role: 'leader', leader: 'm', commitIndex: 0, lastIndex: 0 })
  await t.rejects(log.start(follower), /once/)
})

t.test('a read waits until an entry of the current term is committed', async (t) => {
  const { follower, store, log } = alone()
  await log.start(follower)
  store.held = true
  store.release()
  let done = false
  const barrier = log.readBarrier().then(() => {
    done = true
  })
  await new Promise(setImmediate)
  t.equal(done, false)
  log.append([beat(1)])
  store.release()
  log.tick()
  log.tick()
  log.tick()
  log.tick()
  await barrier
  await log.readBarrier()
})

t.test('a large append takes one flush, and the next batch may be sealed before it is applied', async (t) => {
  const { told, store, log } = await leading()
  const drafts = Array.from({ length: 20 }, () => beat(5))
  t.equal(log.append([...drafts, beat(6)]), 2)
  t.equal(log.ready, false)
  t.same(told, [], 'no callback runs during append')
  store.release()
  t.same(told, ['room', ...Array.from({ length: 21 }, (_, i) => `apply ${i + 2}`)])
  t.throws(() => log.append([beat(4)]), /must not decrease/)
})

t.test('a small append is applied before the next batch may be sealed', async (t) => {
  const { told, store, log } = await leading()
  log.append([beat(5), beat(6)])
  store.release()
  t.same(told, ['apply 2', 'apply 3', 'room'])
})

t.test('the log is not ready during another flush of the same store', async (t) => {
  const { store, log } = await leading()
  t.equal(log.ready, true)
  store.flush(() => {})
  t.equal(log.ready, false)
  store.release()
  t.equal(log.ready, true)
})

t.test('close waits for the append in flight, and ends leadership', async (t) => {
  const { told, store, log } = await leading()
  log.append([beat(5)])
  let closed = false
  const closing = log.close().then(() => {
    closed = true
  })
  await new Promise(setImmediate)
  t.equal(closed, false)
  store.release()
  await closing
  t.same(told, ['apply 2', 'room'])
  t.equal(log.ready, false)
  await log.close()
})

t.test('trim discards entries up to and including the given index', async (t) => {
  const { store, log } = await leading()
  for (let i = 0; i < 8; i++) {
    log.append([beat(5)])
    store.release()
  }
  log.trim(logIndex(7))
  t.same(store.trims, [8])
})

t.test('a log that ends before its last index is fatal', async (t) => {
  const short = new FakeStore()
  Object.assign(short, {
    recovered: {
      ...short.recovered,
      hardState: { term: term(1), votedFor: null },
      checkpointIndex: logIndex(1),
      lastIndex: logIndex(3),
      terms: [
        { term: term(0), from: logIndex(0) },
        { term: term(1), from: logIndex(1) },
      ],
    },
  })
  const { log, follower, fatals } = alone(short)
  await log.start(follower)
  await new Promise(setImmediate)
  if (log.leading) log.append([beat(1)])
  for (let i = 0; i < 5; i++) await new Promise(setImmediate)
  t.match(fatals, [/ends before/])
})
