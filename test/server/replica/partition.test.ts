/** A member that cannot commit answers its writes within 2 s, and a retry on another member takes effect once. */
import { ERRORS, OFFERED, OK, QUEUED } from '@leasehold/protocol'
import t from '#tap'
import type { MemoryMember } from '../../support/memory-member.js'
import { tokenOf } from '../../support/replies.js'
import { type Cluster, startCluster } from './support/cluster.js'
import { acquire, assertSameHistory, release, request } from './support/commands.js'

const UNKNOWN = ERRORS.OUTCOME_UNKNOWN.wire

function isolate(cluster: Cluster, member: MemoryMember, notify = false): void {
  for (const other of cluster.members) if (other !== member) cluster.network.cut(member.peer, other.peer, notify)
}

const memberIn = (cluster: Cluster, role: string): MemoryMember =>
  role === 'leader' ? cluster.leader : cluster.followers[0]

// After 0.7 ms the write has reached another member, but its outcome has not come back.
for (const [size, role, cutAfterMs] of [
  [3, 'leader', 0],
  [3, 'leader', 0.7],
  [3, 'follower', 0],
  [3, 'follower', 0.7],
  [5, 'leader', 0.7],
  [5, 'follower', 0],
] as const) {
  t.test(`a write at a ${role} of ${size}, partitioned ${cutAfterMs} ms later, is answered within 2 s`, async (t) => {
    const cluster = await startCluster(size)
    const cutOff = memberIn(cluster, role)
    const other = cluster.members.find((member) => member !== cutOff)!
    const command = acquire('a', 'h', { request: request(1) })
    const write = cutOff.submit(command)
    await cluster.advance(cutAfterMs)
    isolate(cluster, cutOff)
    t.equal((await cluster.until(write.last, 2_000)).code, UNKNOWN)
    t.equal(cutOff.replica.inFlight, 0)
    t.equal(other.replica.state.lease('a') !== null, cutAfterMs > 0, 'both outcomes occur')
    const retried = await other.call(command)
    t.equal(retried.code, OK)
    t.equal((await other.call(release('a', tokenOf(retried)))).code, OK)
    cluster.network.heal()
    await cluster.ready()
    t.equal((await cutOff.call(acquire('b'))).code, OK)
    const events = await assertSameHistory(t, cluster)
    t.equal(events.filter(({ name, type }) => name === 'a' && type === 'granted').length, 1)
    t.equal(cutOff.inbox.replies.filter(({ id }) => id === write.id).length, 1, 'one answer')
    await cluster.close()
  })
}

for (const role of ['leader', 'follower']) {
  t.test(`an acquire queued through a partitioned ${role} keeps its place, whether or not it is retried`, async (t) => {
    const cluster = await startCluster(3)
    const cutOff = memberIn(cluster, role)
    const other = cluster.members.find((member) => member !== cutOff)!
    const token = tokenOf(await other.call(acquire('a')))
    const waiter = (holder: string) => acquire('a', holder, { waitMs: 600_000, request: request(1) })
    const [, staying] = [cutOff.submit(waiter('retrying')), cutOff.submit(waiter('staying'))]
    await cluster.until(staying.first)
    await cluster.until(other.submit(waiter('later')).first)
    isolate(cluster, cutOff)
    await cluster.advance(2_000)
    const retry = other.submit(waiter('retrying'), 2)
    t.equal((await cluster.until(retry.first)).code, QUEUED)
    cluster.network.heal()
    await cluster.ready()
    t.equal(other.replica.status.waiters, 3)
    await other.call(release('a', token))
    const offer = await cluster.until(retry.last, 100)
    t.equal(offer.code, OFFERED)
    await other.call(release('a', tokenOf(offer)))
    t.equal((await cluster.until(staying.last, 100)).code, OFFERED)
    await cluster.close()
  })
}

t.test('a write that waits for followers with hung disks is answered within 2 s', async (t) => {
  const cluster = await startCluster(3)
  const { leader, followers } = cluster
  const hung: (() => void)[] = []
  for (const { disk } of followers) disk.before = () => new Promise<void>((resolve) => void hung.push(resolve))
  const command = acquire('a', 'h', { request: request(1) })
  t.equal((await cluster.until(leader.submit(command).last, 2_000)).code, UNKNOWN)
  for (const { disk } of followers) disk.before = () => {}
  for (const resolve of hung) resolve()
  await cluster.ready()
  t.equal((await leader.call(command)).code, OK)
  t.equal((await assertSameHistory(t, cluster)).filter(({ type }) => type === 'granted').length, 1)
  await cluster.close()
})

t.test('a write survives a partition of 1 s', async (t) => {
  const cluster = await startCluster(3)
  const cutOff = cluster.leader
  isolate(cluster, cutOff, true)
  const write = cutOff.submit(acquire('a'))
  await cluster.advance(1_000)
  cluster.network.heal()
  t.equal((await cluster.until(write.last)).code, OK)
  await cluster.close()
})
