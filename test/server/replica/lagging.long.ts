/** A member that falls behind the start of the leader's log installs a snapshot. */

import { ERRORS, logIndex, OK } from '@leasehold/protocol'
import { LOG_LIMITS } from '@leasehold/server/log'
import { CHANNEL, silent } from '@leasehold/server/ports'
import { CorruptionStepDown, type StepDownHooks } from '#server/log/raft/corruption-step-down.js'
import t, { type Test } from '#tap'
import type { MemoryMember } from '../../support/memory-member.js'
import { tokenOf } from '../../support/replies.js'
import { VirtualClock } from '../../support/virtual-clock.js'
import { type Cluster, startCluster } from './support/cluster.js'
import { acquire, assertSameHistory, release } from './support/commands.js'

/** The kind of the bulk message that rejects a snapshot. */
const REFUSED = 3

/** Writes until the leader has trimmed the next entry that this member needs. */
async function trimPast(cluster: Cluster, behind: MemoryMember): Promise<void> {
  const { leader } = cluster
  const appliedIndex = behind.replica.status.appliedIndex
  for (let i = 0; i < 60; i++) {
    const token = tokenOf(await leader.call(acquire(`busy/${i}`)))
    if (i % 2 === 0) await leader.call(release(`busy/${i}`, token))
    await cluster.advance(10)
  }
  await cluster.advance(400)
  await leader.call(acquire('last'))
  await cluster.advance(400)
  for await (const _ of leader.store.entries(logIndex(appliedIndex + 1), logIndex(appliedIndex + 1)))
    throw new Error('still there')
}

/** Three members, one of which is partitioned and needs a snapshot. */
async function clusterWithLaggard(t: Test) {
  const cluster = await startCluster(3, 1, { tailEntries: 8 })
  const [behind, other] = cluster.followers
  const { leader } = cluster
  for (const one of [leader, other]) cluster.network.cut(behind.peer, one.peer)
  await t.rejects(trimPast(cluster, behind), /not within/)
  return { cluster, leader, behind, other }
}

for (const stopped of ['killed', 'cut off']) {
  t.test(`a member that was ${stopped} until the log was trimmed installs a snapshot and serves again`, async (t) => {
    const cluster = await startCluster(3, 1, { tailEntries: 8 })
    const [behind, other] = cluster.followers
    const { leader } = cluster
    const waiting = behind.submit(acquire('a', 'w0'))
    await cluster.until(waiting.last)
    const waiter = behind.submit(acquire('a', 'w1', { waitMs: 60_000 }))
    await cluster.until(waiter.first)
    if (stopped === 'killed') behind.kill()
    else for (const one of [leader, other]) cluster.network.cut(behind.peer, one.peer)
    await t.rejects(trimPast(cluster, behind), /not within/)
    if (stopped === 'killed') await behind.start({ tailEntries: 8 })
    else cluster.network.heal()
    // Keep the leader busy, so that a flush is nearly always in progress when a snapshot is requested.
    for (let i = 0; i < 200; i++) {
      leader.submit(acquire(`load/${i}`))
      await cluster.advance(0.4)
    }
    await cluster.ready()
    const events = await assertSameHistory(t, cluster)
    t.ok(events.length > 60)
    t.equal(behind.replica.status.leases, leader.replica.status.leases)
    t.ok(behind.replica.status.appliedIndex > 60)
    if (stopped === 'cut off') t.equal((await cluster.until(waiter.last)).code, ERRORS.OUTCOME_UNKNOWN.wire)
    t.equal((await behind.call(acquire('after'))).code, OK)
    behind.kill()
    await behind.start()
    await cluster.ready()
    await assertSameHistory(t, cluster)
    leader.kill()
    await cluster.ready()
    t.equal((await behind.call(acquire('later'))).code, OK, 'and after the loss of the leader')
    await cluster.close()
  })
}

t.test('a batch that executed while its member was partitioned gets OUTCOME_UNKNOWN', async (t) => {
  const cluster = await startCluster(3, 1, { tailEntries: 8 })
  const [behind, other] = cluster.followers
  const { leader } = cluster
  const asked = behind.submit(acquire('mine'))
  await cluster.advance(0.6)
  for (const one of [leader, other]) cluster.network.cut(behind.peer, one.peer)
  await cluster.advance(50)
  t.equal(leader.replica.state.lease('mine')?.holder, 'h', 'the leader applied it')
  t.equal(behind.inbox.replies.length, 0, 'its origin did not')
  await t.rejects(trimPast(cluster, behind), /not within/)
  cluster.network.heal()
  t.equal((await cluster.until(asked.last)).code, ERRORS.OUTCOME_UNKNOWN.wire)
  await assertSameHistory(t, cluster)
  await cluster.close()
})

/** Corrupts a row of a running member that every snapshot reads: one in the first history segment. */
function corrupt(member: MemoryMember): void {
  const [key, value] = member.disk.rows().find(([row]) => row[1] === 'a'.charCodeAt(0))!
  const flipped = Uint8Array.from(value)
  flipped[flipped.length - 1]! ^= 4
  member.disk.damageRow(key, flipped)
}

t.test('a leader with corrupt data transfers leadership to a healthy member and exits', async (t) => {
  const { cluster, leader, behind, other } = await clusterWithLaggard(t)
  corrupt(leader)
  cluster.network.heal()
  await t.rejects(cluster.advance(2_000), { code: 'DAMAGED' }, 'the process exits with the cause')
  t.equal(other.replica.status.role, 'leader', 'leadership was transferred first')
  cluster.fatals.splice(0)
  leader.kill()
  await cluster.ready()
  t.ok(behind.replica.status.appliedIndex > 60, 'the member that was behind is served by the new leader')
  t.equal((await behind.call(acquire('after'))).code, OK)
  // The corruption does not prevent a restart, and the other members have the complete history.
  await leader.start({ tailEntries: 8 })
  await cluster.ready()
  t.equal((await leader.call(acquire('later'))).code, OK)
  await cluster.close()
})

t.test('a leader with corrupt data exits even if no member can take over', async (t) => {
  const { cluster, leader, behind, other } = await clusterWithLaggard(t)
  other.kill()
  corrupt(leader)
  cluster.network.heal()
  await t.rejects(cluster.advance(2_000), { code: 'DAMAGED' })
  cluster.fatals.splice(0)
  leader.kill()
  await other.start({ tailEntries: 8 })
  await cluster.ready()
  t.ok(behind.replica.status.appliedIndex > 60)
  t.equal((await behind.call(acquire('after'))).code, OK)
  await cluster.close()
})

t.test('a lagging member catches up even if its rejection of a snapshot is lost', async (t) => {
  const { cluster, behind } = await clusterWithLaggard(t)
  let rejected = 0
  cluster.network.swallow = ({ from, channel, bytes }) => {
    const lost = from === behind.peer && channel === CHANNEL.bulk && bytes[0] === REFUSED && rejected === 0
    if (lost) rejected++
    return lost
  }
  // The first snapshot fails verification.
  const { receiveSnapshot } = behind.store
  behind.store.receiveSnapshot = () => {
    behind.store.receiveSnapshot = receiveSnapshot
    const incoming = receiveSnapshot.call(behind.store)
    incoming.install = () => Promise.reject(new Error('it does not verify'))
    return incoming
  }
  cluster.network.heal()
  await cluster.advance(LOG_LIMITS.snapshotInstallMsMax + 5_000)
  t.equal(rejected, 1)
  t.ok(behind.replica.status.appliedIndex > 60)
  await assertSameHistory(t, cluster)
  await cluster.close()
})

type Status = NonNullable<ReturnType<StepDownHooks['status']>>

/** A fake leader, n1@a, in the given configuration. `up` lists the reachable peers and their replication states. */
function fakeLeader(
  clock: VirtualClock,
  voters: string[],
  outgoing: string[],
  up: Record<string, 'replicate' | 'snapshot'>,
) {
  const calls: string[] = []
  const configuration = { voters, outgoing, learners: ['n9@d'], addresses: {} }
  const progress = Object.entries(up).map(([peer, state]) => ({ peer, state, active: true }))
  const status = { id: 'n1@a', role: 'leader', leader: 'n1@a' as string | null, configuration, progress }
  const stepDown = new CorruptionStepDown(
    { clock, telemetry: silent },
    {
      status: () => status as unknown as Status,
      transferLeadership: () => calls.push('transfer') > 0,
      fatal: ({ message }) => calls.push(message),
    },
  )
  return { calls, stepDown, status }
}

t.test('a leader that detects corruption transfers leadership, waits for a successor and exits', async (t) => {
  const clock = new VirtualClock()
  for (const [voters, outgoing, up] of [
    [['n1@a', 'n2@b', 'n3@c'], [], { 'n2@b': 'replicate', 'n3@c': 'snapshot' }],
    [['n1@a', 'n2@b', 'n3@c'], [], { 'n3@c': 'snapshot' }],
    [['n1@a', 'n2@b'], [], {}],
    [['n2@b', 'n3@c'], ['n1@a', 'n2@b', 'n3@c'], { 'n2@b': 'replicate', 'n3@c': 'replicate' }],
    [['n1@a', 'n2@b'], ['n1@a'], {}],
  ] as const) {
    const one = fakeLeader(clock, [...voters], [...outgoing], up)
    t.equal(one.stepDown.onCorruption(new Error('damaged')), true)
    t.equal(one.stepDown.onCorruption(new Error('again')), true)
    await clock.run(LOG_LIMITS.transferMsMax - 1)
    one.stepDown.tick()
    const hasSuccessor = Object.keys(up).length > 0
    t.same(one.calls, hasSuccessor ? ['transfer', 'transfer'] : [], 'it tries for a while')
    await clock.run(1)
    one.stepDown.tick()
    t.equal(one.calls.at(-1), 'damaged')
  }
  const deposed = fakeLeader(clock, ['n1@a', 'n2@b', 'n3@c'], [], {})
  deposed.stepDown.onCorruption(new Error('damaged'))
  Object.assign(deposed.status, { role: 'follower', leader: null })
  deposed.stepDown.tick()
  t.notOk(deposed.calls.includes('damaged'), 'its vote may be needed')
  deposed.status.leader = 'n2@b'
  deposed.stepDown.tick()
  t.equal(deposed.calls.at(-1), 'damaged')
})

t.test('a leader that detects corruption keeps running if the cluster needs it', async (t) => {
  const clock = new VirtualClock()
  for (const [voters, outgoing, up] of [
    [['n1@a'], [], { 'n9@d': 'snapshot' }],
    [['n1@a', 'n2@b'], [], { 'n2@b': 'replicate', 'n9@d': 'snapshot' }],
    [['n1@a', 'n2@b', 'n3@c'], [], { 'n2@b': 'replicate', 'n9@d': 'snapshot' }],
    [['n2@b', 'n3@c'], ['n1@a'], { 'n2@b': 'replicate', 'n3@c': 'replicate', 'n9@d': 'snapshot' }],
  ] as const) {
    const one = fakeLeader(clock, [...voters], [...outgoing], up)
    t.equal(one.stepDown.onCorruption(new Error('damaged')), false)
    const successors = voters.filter((peer) => peer in up).length
    for (let attempt = 0; attempt < 3; attempt++) {
      for (let i = 0; i < 3; i++) one.stepDown.tick()
      await clock.run(LOG_LIMITS.transferMsMax)
      one.stepDown.tick()
      t.same(one.calls, Array(successors).fill('transfer'), 'each other voter is offered leadership once')
      t.equal(one.stepDown.onCorruption(new Error('damaged')), false)
    }
    await clock.run(LOG_LIMITS.corruptTransferRetryMs)
    one.stepDown.tick()
    t.equal(one.stepDown.onCorruption(new Error('damaged')), false)
    t.equal(one.calls.length, successors + Math.min(1, successors), 'and again much later')
  }
})

t.test('a leader whose reads hang steps down as for corruption, but a process pause does not count', async (t) => {
  const { cluster, leader, behind, other } = await clusterWithLaggard(t)
  leader.disk.beforeRead = () => new Promise<void>(() => {})
  cluster.network.heal()
  await cluster.advance(LOG_LIMITS.snapshotStallMsMax - 200)
  leader.clock.stall(250)
  await cluster.advance(250)
  await cluster.advance(40)
  t.equal(cluster.leader, leader, 'the pause does not count toward the 30 s')
  await t.rejects(cluster.advance(3_000), /a snapshot read hung for 30 s/)
  t.equal(other.replica.status.role, 'leader')
  cluster.fatals.splice(0)
  leader.kill()
  await cluster.ready()
  t.ok(behind.replica.status.appliedIndex > 60)
  await cluster.close()
})

t.test('a member that has all entries but could not acknowledge them is not offered a snapshot forever', async (t) => {
  const cluster = await startCluster(3, 1, { tailEntries: 8 })
  const [behind, other] = cluster.followers
  const { leader } = cluster
  await cluster.advance(1_000)
  const appliedIndex = leader.replica.status.lastIndex
  // Its disk hangs while it receives everything, and its link fails before it can acknowledge.
  let go = () => {}
  behind.disk.before = () => new Promise<void>((resolve) => (go = resolve))
  for (let i = 0; i < 20; i++) {
    const token = tokenOf(await leader.call(acquire(`busy/${i}`)))
    await leader.call(release(`busy/${i}`, token))
  }
  const token = tokenOf(await leader.call(acquire('last')))
  const before = leader.replica.status.lastIndex
  leader.submit(release('last', token))
  while (leader.replica.status.lastIndex === before) await cluster.advance(0.1)
  // The commit notification is lost.
  cluster.network.swallow = ({ from, to }) => from === leader.peer && to === behind.peer
  await cluster.advance(200)
  for (const one of [leader, other]) cluster.network.cut(behind.peer, one.peer)
  cluster.network.swallow = () => false
  behind.disk.before = () => {}
  go()
  await cluster.advance(100)
  const last = leader.replica.status.lastIndex
  t.equal(behind.replica.status.lastIndex, last, 'it has everything')
  t.ok(behind.replica.status.appliedIndex < last, 'it does not know that all of it is committed')
  await t.rejects(async () => {
    for await (const _ of leader.store.entries(logIndex(appliedIndex + 1), logIndex(appliedIndex + 1)));
  }, 'the leader has trimmed some of it')
  cluster.network.heal()
  await cluster.advance(3_000)
  t.equal(leader.replica.status.lastIndex, last, 'no later entry helps it catch up')
  t.equal(behind.replica.status.appliedIndex, last)
  await cluster.close()
})
