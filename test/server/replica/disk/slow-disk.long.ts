/** A leader with a slow disk transfers leadership, but only if that makes the cluster faster. */
import { OK } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import t from '#tap'
import type { MemoryMember } from '../../../support/memory-member.js'
import { type Cluster, startCluster } from '../support/cluster.js'
import { acquire } from '../support/commands.js'

/** Delays each of the member's writes by `byMs` from now on. */
function slow(cluster: Cluster, { disk }: MemoryMember, byMs: number): void {
  disk.before = (step) =>
    step.kind === 'commit' ? new Promise<void>((resolve) => void cluster.clock.after(byMs, resolve)) : undefined
}

/** Sends sequential acquires through this member. Returns how many were granted. */
async function work(cluster: Cluster, member: MemoryMember, name: string, forMs: number): Promise<number> {
  let granted = 0
  const untilMs = cluster.clock.monotonicMs() + forMs
  while (cluster.clock.monotonicMs() < untilMs) {
    if ((await member.call(acquire(`${name}/${granted}`))).code !== OK) break
    granted++
  }
  return granted
}

t.test('a leader with a slow disk transfers leadership to a member with a fast one', async (t) => {
  const cluster = await startCluster(3)
  const [first, other] = [cluster.leader, cluster.followers[0]]
  await cluster.advance(2_000)
  slow(cluster, first, 100)
  await work(cluster, other, 'meanwhile', 3_000)
  const second = cluster.leader
  t.not(second, first)
  const granted = await work(cluster, other, 'afterwards', 2_000)
  t.ok(granted > 100, `${granted} sequential grants in two seconds: none waits for the slow disk`)
  await cluster.advance(REPLICA_LIMITS.transferRetryMs - 2_000)
  await work(cluster, other, 'much later', 2_000)
  t.equal(cluster.leader, second, 'leadership does not move again')
  await cluster.close()
})

t.test('the leader stays if all disks are slow, or after a single long write', async (t) => {
  const cluster = await startCluster(3)
  const { leader, followers } = cluster
  const { term } = leader.replica.status
  await cluster.advance(2_000)
  slow(cluster, leader, 250)
  await work(cluster, leader, 'once', 100)
  leader.disk.before = () => {}
  await work(cluster, leader, 'again', 3_000)
  for (const member of [leader, ...followers]) slow(cluster, member, 100)
  const granted = await work(cluster, leader, 'all', 10_000)
  t.ok(granted > 20, `${granted} granted`)
  t.equal(leader.replica.status.term, term)
  await cluster.close()
})

t.test('a single member with a slow disk keeps serving', async (t) => {
  const cluster = await startCluster(1)
  slow(cluster, cluster.leader, 100)
  t.ok((await work(cluster, cluster.leader, 'alone', 5_000)) > 20)
  await cluster.close()
})
