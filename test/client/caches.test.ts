/** Client caches: single-flight loads, refresh-ahead, negative caching, and running with caches disabled. */
import type { Client, Pool } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import { decodeRequest, OP, OPERATIONS } from '@leasehold/protocol'
import t from '#tap'
import { claim, failure } from './support/assertions.js'
import { type Answer, error, FakeWorld } from './support/fake.js'

const leaseReply = (name: unknown): Answer => [0, [name, 'h', 5, 10_000, 8_000, 'held', 0, null]]

t.test('concurrent reads share one request, and each keeps its own signal and timeout', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  await client.ready()
  world.answer = (request) => {
    world.time.after(300, () => request.connection.reply([request.id, request.attempt, 0, leaseReply('n').slice(1)]))
    return null
  }
  const stop = new AbortController()
  const timedOut = failure(client.get('n', { maxAge: '1m', timeout: 100 }))
  const aborted = failure(client.get('n', { maxAge: '1m', signal: stop.signal }))
  const others = Array.from({ length: 1_000 }, () =>
    client.get('n', { maxAge: '1m', signal: new AbortController().signal }),
  )
  await world.time.advance(50)
  stop.abort()
  t.match(await aborted, { code: 'ABORTED' })
  t.match(await world.time.until(timedOut), { code: 'UNREACHABLE' })
  t.ok((await world.time.until(Promise.all(others))).every((lease) => lease?.token === 5))
  t.equal(world.got(OP.get).length, 1)
  t.match(client.stats().caches.leases, { hits: 0, misses: 1_002, entries: 1 })
  world.answer = () => null
  const alone = new AbortController()
  const gone = failure(client.get('m', { maxAge: '1m', signal: alone.signal }))
  await world.time.settle()
  alone.abort()
  t.match(await gone, { code: 'ABORTED' })
  t.equal(client.stats().inFlight, 0, 'the request is dropped when its last caller aborts')
  await world.time.until(client.close())
})

t.test('a frequently read entry is refreshed before it expires, so reads never wait', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  let answers = true
  world.answer = (request) => {
    if (request.op !== OP.get) return world.obliging(request)
    const { name } = decodeRequest(OPERATIONS.get, request.fields)
    return answers ? leaseReply(name) : error('OVERLOADED', 'busy', 60_000)
  }
  await client.get('n', { maxAge: '1s' })
  const read = async (forMs: number) => {
    const before = world.got(OP.get).length
    for (let ms = 0; ms < forMs; ms += 10) {
      await world.time.advance(10)
      await client.get('n', { maxAge: '1s', maxStale: '1m' })
    }
    return world.got(OP.get).length - before
  }
  const requests = await read(10_000)
  t.ok(requests >= 10 && requests <= 14, `${requests} in ten seconds`)
  const { hits, misses } = client.stats().caches.leases
  t.same([hits, misses], [1_000, 1])
  answers = false
  t.ok((await read(240)) <= 1, 'a rejected refresh is not retried immediately')
  await world.time.until(client.close())
})

t.test('a missing lease is requested once per second, however often it is read', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  for (let ms = 0; ms < 5_000; ms += 10) {
    t.equal(await client.get('gone', { maxAge: '1h' }), null)
    await world.time.advance(10)
  }
  t.equal(world.got(OP.get).length, 5)
  await world.time.until(client.close())
})

/** Runs a typical workload of leases, quotas and shards, and returns the results. */
async function work(cluster: TestCluster, client: Client): Promise<unknown[]> {
  const isolated = { class: 'isolated', shardSize: 1, overlapMax: 0, settleMs: 0 } as const
  await cluster.until(client.setPool('kept', isolated))
  await cluster.until(client.setPool('open', { shardSize: 1, settleMs: 0 }))
  await cluster.until(client.setQuota('api', { bandwidths: [{ tokens: 100, perMs: 3_600_000 }] }))
  const pools: Pool[] = [client.pool('kept'), client.pool('open')]
  for (const pool of pools) await cluster.until(Promise.all(['a', 'b'].map((id) => pool.join(id, { ttl: '1d' }))))
  const lease = await cluster.until(client.acquire('n', { ttl: '1m' }))
  const results: unknown[] = []
  for (let round = 0; round < 3; round++) {
    results.push((await cluster.until(client.get('n', { maxAge: '1m', maxStale: '1m' })))?.token === lease.token)
    results.push(await cluster.until(client.get('none', { maxAge: '1m' })))
    results.push(await cluster.until(pools[0]!.find('nobody')))
    results.push((await cluster.until(pools[0]!.assign('t'))).workers.length)
    results.push((await cluster.until(pools[0]!.find('t')))!.workers.length)
    results.push((await cluster.until(pools[1]!.find('t')))!.workers.map(({ id }) => id))
    results.push((await cluster.until(client.quota('api').take())).taken)
    results.push((await cluster.until(client.admit('api'))).admitted)
  }
  return results
}

claim('results are the same with caches disabled', async (t, cluster) => {
  const cached = cluster.client()
  const without = cluster.client({ cache: false })
  const expected = await work(cluster, cached)
  await cluster.until(cached.close({ release: true }))
  t.same(await work(cluster, without), expected)
  t.ok(cached.stats().caches.shards.hits > 0 && cached.stats().caches.leases.hits > 0)
  t.same(without.stats().caches, {
    leases: { hits: 0, misses: 0, entries: 0 },
    shards: { hits: 0, misses: 0, entries: 0 },
  })
})
