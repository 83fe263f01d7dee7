/** On etcd, a follower learns of a commit by itself, so it can acknowledge a change before the leader has applied it. */
import { checkQuotaSpec, OP } from '@leasehold/protocol'
import t from '#tap'
import { onModel } from '../../log/external/support/cluster.js'
import { Allowances } from '../allowances/fixture.js'

t.test('a leader does not admit past a first allowance that it has appended and not yet applied', async (t) => {
  const cluster = await onModel(t, 3)
  const q = await Allowances.on(cluster)
  await q.set({ bandwidths: ['100/s'] })
  const [{ leader }, follower] = [cluster, cluster.members[q.follower]!]
  cluster.etcdClient(leader).faults = { latencyMs: [50, 50] }
  const spec = checkQuotaSpec({ perKey: true, bandwidths: ['100/s'], allowances: ['0/month'] })
  await cluster.until(follower.call({ op: OP.quotaSet, principal: 'p', request: null, name: 'q', spec }))
  t.ok(leader.replica.status.appliedIndex < follower.replica.status.appliedIndex, 'the leader lags')
  t.equal(await q.take(1, { at: q.leader }), 'denied by month')
})
