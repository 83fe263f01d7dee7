/**
 * Tests that grow a cluster under load from one member to five and shrink it back, one member at a time. They also
 * remove the leader and kill members during changes. No acknowledged write may be lost, fencing tokens must increase,
 * and the cluster must keep serving at every step.
 */
import { ERRORS, memberOf } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import type { MemoryMember } from '../../../support/memory-member.js'
import { checkChaos } from '../../../system/chaos/checker.js'
import { type Cluster, startCluster } from './cluster.js'
import { acquire, assertSameHistory } from './commands.js'
import { change, ResizedClients } from './resize-workload.js'

/** Keeps so little of the log that most joining members need a snapshot. */
const SHORT = { tailEntries: 64 }
/** Half the shortest election timeout: a change without failures must cost less than losing a leader. */
const GAP_MS_MAX = 150

const voters = (cluster: Cluster) => cluster.leader.replica.state.configuration!.voters.map(memberOf).sort().join()
const adding = (id: string) => ({ kind: 'add', peer: `${id}@d-${id}`, address: `${id}:1` }) as const

/** Starts a member and makes it a learner, then a voter. */
async function add(cluster: Cluster, id: string): Promise<void> {
  await change(cluster, adding(id))
  await cluster.join(id, SHORT)
  await change(cluster, { kind: 'promote', member: id })
}

/** Removes a member, checks that it notices, and stops it. */
async function remove(t: Test, cluster: Cluster, member: MemoryMember): Promise<void> {
  await change(cluster, { kind: 'remove', member: member.name })
  await cluster.advance(40)
  const { code, fields } = await cluster.until(member.submit(acquire('late')).last, 5)
  t.equal(code, ERRORS.NO_QUORUM.wire)
  t.match(fields.join(), /was removed from its cluster/, `${member.name} rejects commands at once`)
  await member.stop()
}

/** Asserts that every member acknowledges writes again within a second. */
async function assertServing(t: Test, cluster: Cluster, clients: ResizedClients, when: string): Promise<void> {
  await cluster.ready(3_000)
  clients.served.clear()
  const all = () => cluster.running.every((member) => (clients.served.get(member) ?? 0) >= 3)
  for (let ms = 0; ms < 1_000 && !all(); ms += 20) await cluster.advance(20)
  t.ok(all(), `${when}: every member serves`)
}

/** Checks everything that the clients observed against the history of all members. */
async function checkHistory(t: Test, cluster: Cluster, clients: ResizedClients): Promise<void> {
  await clients.stop()
  const events = await assertSameHistory(t, cluster)
  const { requests } = clients.recorder
  const audits = new Map([['all', events]])
  const { violations, operations } = checkChaos({ requests, reads: clients.reads }, audits)
  t.same(violations, [])
  t.ok(operations > 500, `${operations} operations`)
}

/** Asserts that the last remaining member has all leases on its disk. */
async function assertRestarts(t: Test, cluster: Cluster): Promise<void> {
  const [last] = cluster.running
  const { leases } = last!.replica.status
  last!.kill()
  await last!.start(SHORT)
  await cluster.ready()
  t.equal(last!.replica.status.leases, leases, 'the leases survive a restart')
}

export function resize(seed: number): void {
  t.test(`a cluster grows from one member to five and back without a pause in service (seed ${seed})`, async (t) => {
    const cluster = await startCluster(1, seed, SHORT)
    const clients = new ResizedClients(cluster)
    await assertServing(t, cluster, clients, 'alone')
    for (const id of ['n2', 'n3', 'n4', 'n5']) {
      await add(cluster, id)
      await assertServing(t, cluster, clients, `with ${id}`)
    }
    t.equal(voters(cluster), 'n1,n2,n3,n4,n5')
    for (let left = 4; left >= 1; left--) {
      const { leader, followers } = cluster
      // Alternates between the leader and a follower. Of the last two members, the leader is removed.
      const leaving = left % 2 === 0 || left === 1 ? leader : followers[seed % followers.length]!
      await remove(t, cluster, leaving)
      await assertServing(t, cluster, clients, `without ${leaving.name}`)
      t.equal(voters(cluster).split(',').length, left)
    }
    t.not(voters(cluster), 'n1', 'the original member is gone')
    t.ok(clients.gapMs < GAP_MS_MAX, `${clients.gapMs} ms without an acknowledgement`)
    await checkHistory(t, cluster, clients)
    await assertRestarts(t, cluster)
    await cluster.close()
  })
}

export function killMidway(seed: number): void {
  t.test(`members are killed during membership changes (seed ${seed})`, async (t) => {
    const cluster = await startCluster(1, seed, SHORT)
    const clients = new ResizedClients(cluster)
    /** Each seed kills at a different moment: before the first step is written, between the steps, or after them. */
    const moment = () => cluster.advance(0.4 * seed)
    await add(cluster, 'n2')
    await change(cluster, adding('n3'))
    const learner = await cluster.join('n3', SHORT)
    await moment()
    learner.kill()
    await assertServing(t, cluster, clients, 'while the learner is gone')
    await learner.start(SHORT)
    await change(cluster, { kind: 'promote', member: 'n3' })
    await assertServing(t, cluster, clients, 'with n3')

    await change(cluster, adding('n4'))
    await cluster.join('n4', SHORT)
    const { leader } = cluster
    const promoted = change(cluster, { kind: 'promote', member: 'n4' })
    await moment()
    leader.kill()
    await promoted
    await assertServing(t, cluster, clients, 'without the leader that began the change')
    t.equal(voters(cluster), 'n1,n2,n3,n4')
    await leader.start(SHORT)
    await add(cluster, 'n5')
    await assertServing(t, cluster, clients, 'with n5')

    const [bystander, gone] = cluster.followers
    const removed = change(cluster, { kind: 'remove', member: gone.name })
    await moment()
    bystander.kill()
    await removed
    await cluster.advance(50)
    await gone.stop()
    await assertServing(t, cluster, clients, 'without a follower, and one that was killed meanwhile')
    await bystander.start(SHORT)

    await cluster.ready()
    const last = cluster.leader
    const leaves = change(cluster, { kind: 'remove', member: last.name })
    await moment()
    last.kill()
    await leaves
    await assertServing(t, cluster, clients, 'without the leader, killed while it was removed')
    t.same(voters(cluster).split(','), cluster.running.map(({ name }) => name).sort())
    t.equal(cluster.running.length, 3)
    for (let left = 2; left >= 1; left--) {
      await remove(t, cluster, cluster.leader)
      await assertServing(t, cluster, clients, `${left} left`)
    }
    await checkHistory(t, cluster, clients)
    await assertRestarts(t, cluster)
    await cluster.close()
  })
}

export const joinLate = (): unknown =>
  t.test('a new member replays a long log from a leader that is not in the early configurations', async (t) => {
    const cluster = await startCluster(1)
    const clients = new ResizedClients(cluster)
    await cluster.advance(900)
    for (const id of ['n2', 'n3']) {
      await change(cluster, adding(id))
      await cluster.join(id)
      await change(cluster, { kind: 'promote', member: id })
      await cluster.advance(900)
    }
    const [original] = cluster.members
    await remove(t, cluster, original!)
    await assertServing(t, cluster, clients, 'without the original member')
    await change(cluster, adding('n4'))
    await cluster.join('n4')
    await assertServing(t, cluster, clients, 'with a learner that replayed the whole log')
    await change(cluster, { kind: 'promote', member: 'n4' })
    t.equal(voters(cluster), 'n2,n3,n4')
    await checkHistory(t, cluster, clients)
    await cluster.close()
  })
