/** Members in memory run the services of production: quotas, pools, and per-key buckets that outlive a process. */
import { createTestCluster } from '@leasehold/client/testing'
import t from '#tap'
import { startServing } from '../../support/memory-cluster.js'

const DAILY = { perKey: true, bandwidths: ['1/d'] } as const

t.test('every member serves quotas and pools, and knows the URL of the leader', async (t) => {
  const cluster = await startServing(t)
  const admin = cluster.client()
  await cluster.until(admin.setQuota('api', DAILY))
  await cluster.until(admin.setPool('workers', { settleMs: 0 }))
  await cluster.until(admin.pool('workers').join('w1'))
  await cluster.advance(1_000)
  for (const [at, member] of cluster.members.entries()) {
    const client = cluster.client({}, [member])
    t.equal((await cluster.until(client.admit('api', 'acme'))).admitted, at === 0)
    t.equal(await cluster.until(client.pool('workers').route('acme', ({ id }) => id)), 'w1')
    t.equal(member.services.sessions.welcome().leaderUrl, cluster.leader.url)
  }
})

t.test('a restarted member is unready until it has the per-key buckets', async (t) => {
  const cluster = await startServing(t)
  const [follower] = cluster.followers
  const client = cluster.client({}, [cluster.leader])
  await cluster.until(client.setQuota('api', DAILY))
  await cluster.until(client.admit('api', 'acme'))
  await follower.stop()
  await follower.start()
  await cluster.waitFor('it syncs', () => follower.replica.unreadyCause === 'syncingKeys', 5_000, 1)
  await cluster.waitFor('it is ready', () => follower.replica.unreadyCause === null)
  t.equal(follower.services.quotas.awaitsKeys, false)
})

t.test('a stopping member answers an admitted request before it closes the session', async (t) => {
  const cluster = await startServing(t)
  const [follower] = cluster.followers
  const client = cluster.client({}, [follower])
  await cluster.until(client.ready())
  const acquired = client.acquire('jobs', { ttl: '10s' })
  await cluster.waitFor('it is admitted', () => follower.services.intake.inFlight > 0, 100, 0.01)
  await follower.stop()
  t.equal((await cluster.until(acquired)).token, 1)
})

t.test('per-key buckets survive a stop of all members', async (t) => {
  const cluster = await startServing(t)
  const client = cluster.client()
  const admits = async (key: string) => (await cluster.until(client.admit('api', key))).admitted
  await cluster.until(client.setQuota('api', DAILY))
  t.ok(await admits('first'))
  await cluster.advance(5_000)
  t.ok(await admits('last'))
  for (const member of [cluster.leader, ...cluster.followers]) await member.stop()
  for (const member of cluster.members) await member.start()
  await cluster.advance(5_000)
  t.same([await admits('first'), await admits('last'), await admits('new')], [false, false, true])
})

t.test("the test cluster's per-key buckets survive a restart", async (t) => {
  const cluster = await createTestCluster()
  t.teardown(() => cluster.close())
  const admits = async (key: string) => (await cluster.until(cluster.client().admit('api', key))).admitted
  await cluster.until(cluster.client().setQuota('api', DAILY))
  t.ok(await admits('acme'))
  await cluster.advance(11_000)
  await cluster.restart()
  t.same([await admits('acme'), await admits('new')], [false, true])
})
