/** The space that usage takes over time: in memory, and in etcd, where takes are rejected before acquires are. */
import { ETCD_LIMITS } from '@leasehold/server/etcd'
import t from '#tap'
import { type EngineCluster, onModel } from '../../log/external/support/cluster.js'
import { FREQUENT_SNAPSHOTS } from '../../log/external/support/engines.js'
import { startCluster } from '../../replica/support/cluster.js'
import { Allowances } from './fixture.js'

const QUOTA_BYTES = 200_000

async function withQuota(cluster: EngineCluster): Promise<Allowances<EngineCluster>> {
  const q = await Allowances.on(cluster)
  await q.set({ allowances: ['1000000/month'] })
  return q
}

/** Takes for 20 keys at once, and returns the distinct outcomes. */
async function takeAll(q: Allowances<EngineCluster>): Promise<string[]> {
  return [...new Set(await q.answered(...Array.from({ length: 20 }, (_, key) => q.start(1, { key: `k${key}` }))))]
}

t.test('without compaction, takes stop at half of the quota, leases continue, and takes resume', async (t) => {
  // Members learn etcd's size by polling, and these takes write about 5% of this quota between two polls.
  const quotaBytes = 2 * QUOTA_BYTES
  const cluster = await onModel(t, 2, { quotaBytes, limits: FREQUENT_SNAPSHOTS })
  const { etcd, leader } = cluster
  const q = await withQuota(cluster)
  let halfFullMs = Number.POSITIVE_INFINITY
  let admittedMs = 0
  for (let sentMs = 0; (await takeAll(q)).includes('took 1'); sentMs = cluster.time.nowMs) {
    admittedMs = sentMs
    if (etcd.size.usedBytes >= quotaBytes / 2) halfFullMs = Math.min(halfFullMs, cluster.time.nowMs)
    await cluster.advance(100)
  }
  t.ok(admittedMs - halfFullMs <= ETCD_LIMITS.spacePollMs + 100, 'takes stop at the next poll')
  await cluster.advance(2_500)
  t.same(await takeAll(q), ['LIMIT_REACHED'])
  t.equal(Math.floor((10 * etcd.size.usedBytes) / quotaBytes), 5)
  t.match(
    leader.replica.usageRejection(() => false),
    /half of its quota.*--etcd-compact/,
  )
  t.equal(leader.logged('etcd half full'), 1)
  t.ok(await leader.acquire('lease'))

  // etcd updates its size only after a write.
  const [staleSize, { revision }] = [etcd.size, etcd]
  for (const member of cluster.members)
    cluster.etcdClient(member).size = async () => (etcd.revision === revision ? staleSize : etcd.size)
  etcd.compact(revision)
  await cluster.advance(7_000)
  t.same(await takeAll(q), ['took 1'])
})

t.test('with --etcd-compact, a steady flow that writes more than the quota is never rejected', async (t) => {
  const cluster = await onModel(t, 2, { quotaBytes: QUOTA_BYTES, limits: FREQUENT_SNAPSHOTS, compact: true })
  const q = await withQuota(cluster)
  const outcomes = new Set<string>()
  for (let round = 0; round < 250; round++) for (const outcome of await takeAll(q)) outcomes.add(outcome)
  t.same([...outcomes], ['took 1'])
})

for (const [name, usageBytesMax, withinMs] of [
  ['at the budget', 1, 125_000],
  ['below the budget', 1_000_000, 185_000],
] as const) {
  t.test(`${name}, an idle cluster drops old windows`, async (t) => {
    const q = await Allowances.on(await startCluster(1, 1, { usageBytesMax }))
    await q.set({ allowances: ['5/minute'] })
    await q.take(1)
    await q.cluster.time.advance(withinMs)
    t.same(q.cluster.leader.replica.state.usageSize, { keys: 0, bytes: 0 })
    t.equal(await q.take(1, { key: 'new' }), 'took 1')
  })
}
