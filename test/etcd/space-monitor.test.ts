/** What a member concludes from etcd's size, quota and compactions. */

import { ETCD_LIMITS } from '@leasehold/server/etcd'
import t from '#tap'
import { type ModelCluster, onModel } from './support/model-cluster.js'

t.test('a cluster that has stopped writing resumes, although etcd updates its size only after a write', async (t) => {
  const cluster = await onModel(t, 1, { quotaBytes: 1_000_000 })
  const { etcd, leader: member } = cluster
  etcd.put('/other', new Uint8Array(950_000))
  await cluster.waitFor('it stops writing', () => !member.log.leading)
  const staleSize = etcd.size
  etcd.delete({ key: '/other' })
  const { revision } = etcd
  cluster.etcdClient(member).size = async () => (etcd.revision === revision ? staleSize : etcd.size)
  etcd.compact(revision)
  await cluster.settled()
  t.ok(await member.acquire('lease'))
})

for (const [given, reported, expected] of [
  [undefined, undefined, ETCD_LIMITS.quotaBytes],
  [undefined, 8e9, 8e9],
  [4e9, 8e9, 4e9],
  [8e9, 4e9, 4e9],
] as const) {
  t.test(`the quota is ${expected} if the flag gives ${given} and etcd reports ${reported}`, async (t) => {
    const cluster = await onModel(t, 1, given === undefined ? {} : { quotaBytes: given })
    cluster.etcdClient(cluster.leader).size = async () => ({
      ...cluster.etcd.size,
      ...(reported && { quotaBytes: reported }),
    })
    await cluster.advance(2 * ETCD_LIMITS.spacePollMs)
    t.equal(cluster.leader.log.status.etcd?.quotaBytes, expected)
  })
}

const SOON = { compactionPollMs: 100, uncompactedMsMax: 2_000, uncompactedRevisionsMin: 100 }
const WARNING = 'nothing compacts etcd'

/** Another program writes 20 revisions every 100 ms. */
async function write(cluster: ModelCluster, ms: number, bytes = 1, afterStep = () => {}): Promise<void> {
  for (let leftMs = ms; leftMs > 0; leftMs -= 100) {
    for (let count = 0; count < 20; count++) cluster.etcd.put('/other', new Uint8Array(bytes))
    afterStep()
    await cluster.advance(100)
  }
}

t.test('a member warns once if nothing compacts etcd, also if compaction stops later', async (t) => {
  const cluster = await onModel(t, 1, { limits: SOON })
  const { etcd, leader } = cluster
  await cluster.advance(3_000)
  t.equal(leader.logged(WARNING), 0, 'an idle etcd needs no compaction')
  await write(cluster, 1_000)
  t.equal(leader.logged(WARNING), 1)
  await write(cluster, 4_000, 1, () => etcd.compact(etcd.revision - 150))
  t.strictSame([leader.logged(WARNING), leader.logged('etcd compacted again')], [1, 1], 'a long retention is enough')
  await write(cluster, 2_500)
  t.equal(leader.logged(WARNING), 2)
})

t.test('an etcd that fills quickly is reported before writes are rejected', async (t) => {
  const limits = { ...SOON, uncompactedMsMax: ETCD_LIMITS.uncompactedMsMax, spacePollMs: 100 }
  const cluster = await onModel(t, 1, { limits, quotaBytes: 10_000_000 })
  await write(cluster, 2_000, 10_000)
  t.strictSame([cluster.leader.logged(WARNING), cluster.leader.log.spaceLow], [1, false])
})
