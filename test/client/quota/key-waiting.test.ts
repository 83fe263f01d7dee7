/** Takes that wait for a key, and waits without a time limit. */
import type { Client } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import { claim, failure } from '../support/assertions.js'

const FOREVER = Number.POSITIVE_INFINITY
const HOUR_MS = 3_600_000

async function setUp(cluster: TestCluster, tokens: number, perMs: number, burst = tokens, more = {}) {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', { bandwidths: [{ tokens, perMs, burst }], perKey: true, ...more }))
  return { client, quota: client.quota('q') }
}

const requests = (client: Client) => client.stats().requests
const times = <T>(count: number, make: (n: number) => T) => Array.from({ length: count }, (_, n) => make(n))

claim('waiters on one key are served in order, at the rate, with about one request each', async (t, cluster) => {
  for (const [count, perS, burst, cost] of [
    [200, 100, 5, 1],
    [30, 2, 1, 1],
    [30, 30, 10, 7],
  ] as const) {
    const { client, quota } = await setUp(cluster, perS, 1_000, burst)
    const [before, startMs, order] = [requests(client), cluster.time.nowMs, [] as number[]]
    const take = (n: number) => quota.take(cost, { key: `k${perS}`, timeout: '1m' }).then(() => order.push(n))
    await cluster.until(Promise.all(times(count, take)))
    const idealMs = ((count * cost - burst) / perS) * 1_000
    const tookMs = cluster.time.nowMs - startMs
    t.same(order, times(count, Number))
    t.ok(requests(client) - before <= count * 1.1, `${requests(client) - before} requests for ${count} takes`)
    t.ok(tookMs >= idealMs - 50 && tookMs <= idealMs * 1.1, `${tookMs} ms of simulated time, ideally ${idealMs}`)
  }
})

claim('takes share a request while the key has tokens, and each gets its own result', async (t, cluster) => {
  const { client } = await setUp(cluster, 100, HOUR_MS)
  const before = requests(client)
  const results = await cluster.until(Promise.all(times(120, () => client.admit('q', 'k', 1, { wait: '1s' }))))
  t.same(
    results.map(({ admitted, remaining }) => [admitted, remaining]),
    times(120, (n) => [n < 100, Math.max(0, 99 - n)]),
  )
  t.equal(requests(client) - before, 3)
})

claim('takes with upTo share a request too, as long as their whole costs fit', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, 100, HOUR_MS)
  const before = requests(client)
  cluster.network.latencyMs = () => 20
  const takes = times(34, () => quota.take(3, { key: 'k', upTo: true, timeout: 500 }))
  t.same(
    (await cluster.until(Promise.all(takes))).map(({ taken }) => taken),
    [...times(33, () => 3), 1],
  )
  t.equal(requests(client) - before, 3)
})

claim('takes with upTo get what is left if another client has outrun their shared request', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, 12, HOUR_MS)
  const outcomes = Promise.allSettled(times(4, () => quota.take(3, { key: 'k', upTo: true })))
  await cluster.until(client.admit('q', 'k', 5))
  t.same(
    (await cluster.until(outcomes)).map((one) => (one.status === 'fulfilled' ? one.value.taken : one.reason.code)),
    [3, 3, 1, 'QUOTA_EXCEEDED'],
  )
})

claim('a shared request that another client has outrun is retried with what is left', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, 10, HOUR_MS)
  const takes = times(10, () => quota.take(1, { key: 'k' }))
  const outcomes = Promise.allSettled(takes)
  await cluster.until(client.admit('q', 'k', 5))
  t.same(
    (await cluster.until(outcomes)).map(({ status }) => status === 'fulfilled'),
    times(10, (n) => n < 5),
  )
})

claim('an exhausted key delays no other, even with a full queue', async (t, cluster) => {
  const { quota } = await setUp(cluster, 1, HOUR_MS)
  await cluster.until(quota.take(1, { key: 'hot' }))
  const waiting = Promise.allSettled(times(10_000, () => quota.take(1, { key: 'hot', timeout: FOREVER })))
  await t.rejects(quota.take(1, { key: 'hot' }), { code: 'LIMIT_REACHED', message: /10000 takes .* one key/ })
  t.same(await cluster.until(quota.take(1, { key: 'cool' }), 50), { taken: 1, how: 'key' })
  await cluster.until(quota.close())
  t.match((await waiting).at(-1), { reason: { code: 'CLOSED' } })
})

claim('a take fails early if its tokens cannot arrive in time, and otherwise at its timeout', async (t, cluster) => {
  const { quota } = await setUp(cluster, 1, 10_000)
  await cluster.until(quota.take(1, { key: 'k' }))
  const patient = quota.take(1, { key: 'k', timeout: '11s' })
  const hopeless = await cluster.until(failure(quota.take(1, { key: 'k', timeout: '5s' })), 50)
  t.match(hopeless, { code: 'QUOTA_EXCEEDED', executed: 'no' })
  t.ok(hopeless.retryAfterMs! > 9_000)
  const blocker = failure(quota.take(1, { key: 'k', timeout: FOREVER }))
  const behind = failure(quota.take(1, { key: 'k', timeout: '10.5s' }))
  await cluster.until(patient)
  t.match(await cluster.until(behind), { code: 'QUOTA_EXCEEDED', retryAfterMs: Number })
  await cluster.until(quota.close())
  t.equal((await blocker).code, 'CLOSED')
})

claim('an aborted take costs nothing, whether it is queued or its request is in flight', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, 3, HOUR_MS)
  cluster.network.latencyMs = () => 10
  for (const afterMs of [0, 5, 15]) {
    const controller = new AbortController()
    const aborted = Promise.all(times(2, () => failure(quota.take(1, { key: 'k', signal: controller.signal }))))
    await cluster.advance(afterMs)
    controller.abort()
    t.match(await aborted, [{ code: 'ABORTED' }, { code: 'ABORTED' }])
    await cluster.advance(100)
    t.equal((await cluster.until(client.getKey('q', 'k'))).remaining, 3, `aborted after ${afterMs} ms`)
  }
  const before = requests(client)
  await cluster.advance(5_000)
  t.equal(requests(client), before, 'nothing polls afterwards')
})

claim('a waiting take notices a reset, and many waiting keys poll less often', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, 1, HOUR_MS)
  await cluster.until(Promise.all(times(400, (n) => quota.take(1, { key: `k${n}` }))))
  const waiting = times(400, (n) => quota.take(1, { key: `k${n}`, timeout: FOREVER }).catch(() => {}))
  const before = requests(client) + 400
  await cluster.advance(3_000)
  t.ok(requests(client) - before <= 3 * 200, `${requests(client) - before} polls in 3 s`)
  await cluster.until(cluster.client().resetKey('q', 'k0'))
  t.match(await cluster.until(waiting[0]!, 2_100), { taken: 1 })
})

claim('a take that waits at the member does not poll, and outlasts a restart', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, 1, HOUR_MS)
  await cluster.until(quota.take(1, { key: 'k' }))
  const waiting = quota.take(1, { key: 'k', timeout: FOREVER })
  await cluster.advance(100)
  const before = requests(client)
  await cluster.advance(3_000)
  t.equal(requests(client), before)
  await cluster.restart()
  await cluster.until(cluster.client().resetKey('q', 'k'))
  t.strictSame(await cluster.until(waiting, 2_000), { taken: 1, how: 'key' })
})

claim('plan and upTo apply to a key, and an invalid take fails alone', async (t, cluster) => {
  const plans = { pro: { bandwidths: [{ tokens: 9, perMs: HOUR_MS }] } }
  const { client, quota } = await setUp(cluster, 2, HOUR_MS, 2, { plans })
  const takes = [
    failure(quota.take(3, { key: 'k' })),
    failure(quota.take(1, { key: 'k', plan: 'gold' })),
    quota.take(5, { key: 'k', plan: 'pro' }),
    quota.take(9, { key: 'k', plan: 'pro', upTo: true }),
  ]
  const expected = [{ name: 'NeverAdmittedError' }, { code: 'INVALID_ARGUMENT' }, { taken: 5 }, { taken: 4 }]
  t.match(await cluster.until(Promise.all(takes)), expected)
  await t.rejects(quota.take(1, { plan: 'pro' }), { message: /needs a key/ })
  await t.rejects(quota.take(1, { key: '' }), { code: 'INVALID_ARGUMENT' })
  await t.rejects(client.admit('q', null, 1, { wait: '1s' }), { message: /needs a key/ })
  await t.rejects(client.admit('q', 'k', 1, { timeout: FOREVER }), { code: 'INVALID_ARGUMENT' })
  const missing = client.quota('none').take(1, { key: 'k', timeout: FOREVER })
  t.equal((await cluster.until(failure(missing))).code, 'QUOTA_NOT_FOUND')
})

claim('a backlog of invalid takes is not reported as an outage', async (t, cluster) => {
  const { quota } = await setUp(cluster, 1, HOUR_MS)
  cluster.network.latencyMs = () => 10
  const errors = await cluster.until(Promise.all(times(20, () => failure(quota.take(2, { key: 'k', timeout: 100 })))))
  t.same(new Set(errors.map(({ code }) => code)), new Set(['INVALID_ARGUMENT', 'QUOTA_EXCEEDED']))
})

for (const key of ['k', undefined]) {
  claim(`an unlimited wait ${key ? 'with' : 'without'} a key outlasts an outage, until close`, async (t, cluster) => {
    const { client, quota } = await setUp(cluster, 1, HOUR_MS, 1, { perKey: key !== undefined })
    await cluster.stop()
    const controller = new AbortController()
    const limited = failure(quota.take(1, { key, timeout: '3s' }))
    const aborted = failure(quota.take(1, { key, timeout: FOREVER, signal: controller.signal }))
    const unlimited = quota.take(1, { key, timeout: FOREVER })
    const closed = failure(quota.take(1, { key, timeout: FOREVER }))
    await cluster.advance(25_000)
    t.equal((await limited).code, 'UNREACHABLE')
    controller.abort()
    t.equal((await aborted).code, 'ABORTED')
    await cluster.start()
    t.match(await cluster.until(unlimited, 10_000), { taken: 1 })
    await cluster.advance(5_000)
    await cluster.until(client.close())
    t.equal((await closed).code, 'CLOSED')
    t.equal((await failure(client.quota('q').take(1, { key, timeout: FOREVER }))).code, 'CLOSED')
  })
}
