/** The memory budget for usage. */
import { OK } from '@leasehold/protocol'
import t from '#tap'
import { startCluster } from '../../replica/support/cluster.js'
import { acquire } from '../../replica/support/commands.js'
import { Allowances } from './fixture.js'

t.test('past the smallest budget of any member, only new keys are rejected', async (t) => {
  const cluster = await startCluster(3)
  const [, small] = cluster.followers
  await small.stop()
  await small.start({ usageBytesMax: 2_000 })
  await cluster.ready()
  const q = await Allowances.on(cluster)
  await q.set({ allowances: ['5/day'] })
  let keys = 0
  while (keys < 100 && (await q.take(1, { key: `k${keys}`, at: q.leader })) === 'took 1') keys++
  const { replica } = cluster.leader
  t.ok(replica.state.usageSize.bytes >= 2_000 && replica.state.usageSize.bytes < 2_200)
  t.same([await q.take(1, { key: 'new' }), await q.take(1, { key: 'k0' })], ['LIMIT_REACHED', 'took 1'])
  t.match(
    replica.usageRejection(() => true),
    new RegExp(`memory budget .* ${keys} keys.*--usage-bytes`),
  )
  t.equal((await cluster.leader.call(acquire('lease', 'holder'))).code, OK)
})

t.test('the default is a quarter of the budget for the state', async (t) => {
  const q = await Allowances.on(await startCluster(1, 1, { stateBytesMax: 20_000 }))
  await q.set({ allowances: ['5/day'] })
  for (let key = 0; key < 100 && (await q.take(1, { key: `k${key}` })) === 'took 1'; key++);
  t.equal(Math.floor(q.cluster.leader.replica.state.usageSize.bytes / 200), 25)
})
