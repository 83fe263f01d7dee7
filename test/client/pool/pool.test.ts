/** Routing by a pool's map, tested against an in-memory server in simulated time. */
import { existsSync } from 'node:fs'
import type { Client, Pool, PoolChange, PoolWorker } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import { waitFor } from '../../support/until.js'
import { claim, failure } from '../support/assertions.js'

const TENANTS = Array.from({ length: 50 }, (_, i) => `tenant-${i}`)

/** Creates the pool and joins workers w0, w1, ... across three zones. They do not check in on their own. */
async function createPoolWithWorkers(
  cluster: TestCluster,
  client: Client,
  count: number,
  spec = {},
): Promise<PoolWorker[]> {
  await cluster.until(client.setPool('ingest', { shardSize: 2, settleMs: 0, forgetMs: 5_000, ...spec }))
  const joins = Array.from({ length: count }, (_, i) => client.pool('ingest').join(`w${i}`, { zone: 'abc'[i % 3]! }))
  return cluster.until(Promise.all(joins))
}

/** Advances time while the given workers check in once a second. */
async function keepCheckingIn(cluster: TestCluster, workers: readonly PoolWorker[], seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second++) {
    for (const worker of workers) worker.checkIn()
    await cluster.advance(1_000)
  }
}

const idsOf = (pool: Pool, tenant: string) => pool.shardOf(tenant).workers.map(({ id }) => id)
const routes = (pool: Pool): string[] => TENANTS.map((tenant) => idsOf(pool, tenant).join())

claim('every client computes the same shard for a tenant', async (t, cluster) => {
  const [a, b] = [cluster.client({ name: 'a' }), cluster.client({ name: 'b' })]
  await createPoolWithWorkers(cluster, a, 7)
  const [one, other] = [a.pool('ingest'), b.pool('ingest')]
  t.equal(one, a.pool('ingest'))
  t.throws(() => one.shardOf('x'), { code: 'UNREACHABLE', message: /ready\(\)/ })
  await cluster.until(Promise.all([one.ready(), other.ready()]))
  t.same(routes(one), routes(other))
  const shard = one.shardOf('tenant-1')
  t.match(shard, { short: false, uneven: false, stale: false, version: one.version })
  t.match(shard.workers, [{ state: 'up' }, { state: 'up' }])
  t.equal(one.shardOf('tenant-1'), shard, 'computed once')
  t.equal((await cluster.until(one.find('tenant-1')))!, shard)
  t.throws(() => one.shardOf(''), { code: 'INVALID_ARGUMENT' })
  t.throws(() => one.shardOf('x', { size: 0 }), { code: 'INVALID_ARGUMENT' })
})

claim('a worker that stops checking in is ordered last, then replaced', async (t, cluster) => {
  const client = cluster.client()
  const workers = await createPoolWithWorkers(cluster, client, 12)
  const pool = client.pool('ingest')
  await cluster.until(pool.ready())
  const tenant = TENANTS.find((one) => idsOf(pool, one)[0] === 'w3')!
  const other = idsOf(pool, tenant)[1]!
  const others = workers.filter(({ id }) => id !== 'w3')
  await keepCheckingIn(cluster, others, 13)
  t.match(pool.shardOf(tenant).workers, [
    { id: other, state: 'up' },
    { id: 'w3', state: 'down' },
  ])
  t.throws(() => workers[3]!.checkIn(), { code: 'LEASE_LOST', reason: 'expired' })
  await keepCheckingIn(cluster, others, 6)
  t.match(pool.shardOf(tenant).workers, [{ id: other }, { state: 'up' }])
  t.not(pool.shardOf(tenant).workers[1]!.id, 'w3')
})

claim('a one-hour outage changes no route and marks the map as stale', async (t, cluster) => {
  const client = cluster.client()
  const workers = await createPoolWithWorkers(cluster, client, 9)
  const pool = client.pool('ingest')
  const changes: PoolChange[] = []
  const stop = pool.onChange((change) => changes.push(change))
  await cluster.until(pool.ready())
  await keepCheckingIn(cluster, workers, 12)
  const [before, { version }] = [routes(pool), pool]
  t.equal(pool.stale, false)
  await cluster.stop()
  await cluster.advance(4_000)
  t.equal(pool.stale, false, 'a gap as short as a leader election does not make the map stale')
  await cluster.advance(3_600_000)
  t.same(routes(pool), before)
  t.match(pool.shardOf('x'), { stale: true, version })
  await cluster.start()
  // Clients that only watch reconnect after a random delay.
  for (let ms = 0; pool.stale && ms < 15_000; ms += 100) await cluster.advance(100)
  t.match(pool, { stale: false, version })
  t.same(changes.slice(0, 3), ['workers', 'stale', 'fresh'])
  stop()
  const count = changes.length
  await cluster.advance(60_000)
  t.equal(changes.length, count)
})

claim('a map file is used if the cluster is down at startup', async (t, cluster) => {
  const file = `${t.testdir()}/ingest.map`
  const first = cluster.client()
  const workers = await createPoolWithWorkers(cluster, first, 12)
  const pool = first.pool('ingest', { file })
  await cluster.until(pool.ready())
  await keepCheckingIn(cluster, workers.slice(1), 25)
  const before = routes(pool)
  t.throws(() => first.pool('ingest', { file: `${file}2` }), { code: 'INVALID_ARGUMENT' })
  await cluster.until(first.close())
  await cluster.stop()
  const second = cluster.client().pool('ingest', { file })
  await second.ready()
  t.same(routes(second), before, 'forgotten workers stay forgotten')
  t.ok(second.stale)
  await cluster.start()
  await cluster.advance(2_000)
  t.match(second, { stale: false, version: pool.version })
})

claim('a client that starts from a map file saves later changes of worker states', async (t, cluster) => {
  const file = `${t.testdir()}/ingest.map`
  const workers = await createPoolWithWorkers(cluster, cluster.client(), 3, { forgetMs: 600_000 })
  const openWithFile = async (client: Client) => {
    const pool = client.pool('ingest', { file })
    await cluster.until(pool.ready())
    return pool
  }
  const first = cluster.client()
  const { version } = await openWithFile(first)
  // Simulated time must not pass during the write, or the workers would expire.
  await waitFor('the map is saved', () => existsSync(file))
  await cluster.until(first.close())
  const second = cluster.client()
  const pool = await openWithFile(second)
  await keepCheckingIn(cluster, workers.slice(1), 13)
  t.equal(pool.version, version, 'only the states have changed')
  await cluster.until(second.close())
  await cluster.stop()
  const shard = cluster.client().pool('ingest', { file }).shardOf('x', { size: 3 })
  t.match(shard.workers, [{ state: 'up' }, { state: 'up' }, { id: 'w0', state: 'down' }])
})

claim('ready() reports why there is no map', async (t, cluster) => {
  const client = cluster.client()
  t.match(await cluster.until(failure(client.pool('nobody').ready())), { code: 'POOL_NOT_FOUND' })
  await cluster.until(client.setPool('empty'))
  const empty = client.pool('empty')
  t.match(await cluster.until(failure(empty.ready())), { code: 'UNREACHABLE', message: /empty has no workers yet/ })
  t.match(await failure(empty.ready({ signal: AbortSignal.abort() })), { code: 'ABORTED' })
  const waits = failure(empty.ready({ timeout: '1m' }))
  await cluster.advance(10)
  await client.close()
  t.match(await waits, { code: 'CLOSED' })
  t.match(await failure(empty.ready()), { code: 'CLOSED' })
})

claim('ready() resolves promptly for a pool that has just been created', async (t, cluster) => {
  const client = cluster.client()
  const pools = Array.from({ length: 10 }, (_, i) => client.pool(`late/${i}`))
  for (const pool of pools) t.match(await cluster.until(failure(pool.ready())), { code: 'POOL_NOT_FOUND' })
  await cluster.advance(60_000)
  for (const pool of pools) await cluster.until(client.setPool(pool.name, { settleMs: 0 }))
  await cluster.until(Promise.all(pools.map((pool) => pool.join('w1'))))
  const ready = Promise.all(pools.map((pool) => pool.ready({ timeout: '500ms' })))
  await cluster.until(ready)
  for (const pool of pools) t.same(idsOf(pool, 'x'), ['w1'])
})

claim('the lookback option must be a boolean, and false is the default', async (t, cluster) => {
  const client = cluster.client()
  await createPoolWithWorkers(cluster, client, 3, { lookbackMs: 60_000 })
  const pool = client.pool('ingest')
  await cluster.until(pool.ready())
  const wrong = { lookback: '1h' } as unknown as { lookback: boolean }
  t.throws(() => pool.shardOf('x', wrong), { code: 'INVALID_ARGUMENT', message: /lookback must be true or false/ })
  t.equal(pool.shardOf('x', { lookback: false }), pool.shardOf('x', {}))
})

claim('a deleted pool is reported, and its last map is used until there is a new one', async (t, cluster) => {
  const client = cluster.client()
  await createPoolWithWorkers(cluster, client, 6)
  const pool = client.pool('ingest')
  const changes: PoolChange[] = []
  pool.onChange((change) => changes.push(change))
  await cluster.until(pool.ready())
  const before = routes(pool)
  await cluster.until(client.deletePool('ingest'))
  await cluster.advance(60_000)
  t.same(changes, ['workers', 'deleted', 'stale'])
  t.same(routes(pool), before)
  await createPoolWithWorkers(cluster, client, 3)
  await cluster.advance(11_000)
  t.same(changes.slice(3, 5), ['workers', 'fresh'])
  t.equal(new Set(routes(pool).flatMap((route) => route.split(','))).size, 3)
})
