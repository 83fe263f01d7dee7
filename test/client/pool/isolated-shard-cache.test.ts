/** Lookup and caching of isolated shards, tested against an in-memory server. */
import type { Client, Pool } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import { claim, failure } from '../support/assertions.js'

const DAY = '1d'

async function createIsolatedPool(cluster: TestCluster, client: Client, count: number): Promise<Pool> {
  await cluster.until(client.setPool('search', { class: 'isolated', shardSize: 2, overlapMax: 0, settleMs: 0 }))
  const pool = client.pool('search')
  await cluster.until(Promise.all(Array.from({ length: count }, (_, i) => pool.join(`w${i}`, { ttl: DAY }))))
  return pool
}

const idsOf = (shard: Awaited<ReturnType<Pool['find']>>) => shard?.workers.map(({ id }) => id)

claim('each tenant is assigned exclusive workers until the pool is full', async (t, cluster) => {
  const client = cluster.client()
  const pool = await createIsolatedPool(cluster, client, 5)
  const [a, b] = await cluster.until(Promise.all([pool.assign('a'), pool.assign('b')]))
  t.equal(new Set([...idsOf(a)!, ...idsOf(b)!]).size, 4)
  t.match(a, { short: false, stale: false, workers: [{ state: 'up', zone: 'default' }, { state: 'up' }] })
  t.match(await cluster.until(failure(pool.assign('c'))), { code: 'POOL_FULL', executed: 'yes' })
  t.same(idsOf(await cluster.until(pool.assign('a'))), idsOf(a), 'a repeated assign returns the same shard')
  t.equal(await cluster.until(pool.free('a')), true)
  t.equal(await cluster.until(pool.free('a')), false)
  t.equal(await cluster.until(pool.find('a')), null)
  t.same(new Set(idsOf(await cluster.until(pool.assign('c')))).size, 2)
  t.throws(() => pool.shardOf('b'), { code: 'POOL_CONFLICT', message: /find/ })
  const other = cluster.client({ name: 'other' }).pool('search')
  t.same(idsOf(await cluster.until(other.find('b'))), idsOf(b))
  t.match(await failure(pool.assign('')), { code: 'INVALID_ARGUMENT' })
})

claim('a shard is looked up once and served from the cache while the cluster is down', async (t, cluster) => {
  const client = cluster.client()
  const pool = await createIsolatedPool(cluster, client, 6)
  const reader = cluster.client({ name: 'reader' }).pool('search')
  const shard = await cluster.until(pool.assign('a'))
  const lookups = Promise.all([reader.find('a'), reader.find('a'), reader.find('nobody')])
  const [one, two, none] = await cluster.until(lookups)
  t.same([idsOf(one), idsOf(two), none], [idsOf(shard), idsOf(shard), null])
  await cluster.stop()
  t.same(idsOf(await reader.find('a')), idsOf(shard), 'served from the cache')
  t.equal(await reader.find('nobody'), null)
  await cluster.advance(3_600_000)
  t.match(await reader.find('a'), { stale: true, workers: shard.workers })
  t.match(await cluster.until(failure(reader.find('nobody'))), { code: 'UNREACHABLE' })
})

claim('a shard is looked up again when one of its workers is replaced', async (t, cluster) => {
  const client = cluster.client()
  const pool = await createIsolatedPool(cluster, client, 0)
  const workers = await cluster.until(Promise.all(['w0', 'w1', 'w2'].map((id) => pool.join(id, { ttl: DAY }))))
  const before = idsOf(await cluster.until(pool.assign('a')))!
  await cluster.until(workers.find(({ id }) => id === before[0])!.leave())
  await cluster.advance(11_000)
  t.match(
    await cluster.until(pool.find('a')),
    { short: true, workers: [{ id: before[1] }] },
    'no replacement is available yet',
  )
  await cluster.until(pool.join('new', { ttl: DAY }))
  await cluster.advance(11_000)
  t.match(await cluster.until(pool.find('a')), { short: false, workers: [{ id: 'new' }, { id: before[1] }] })
})
