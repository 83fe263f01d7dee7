/** `count` with concurrent requests in several processes: tokens that may be refunded never cause a lockout. */
import type { Client, QuotaInput } from '@leasehold/client'
import { type FetchRateLimitOptions, rateLimitFetch } from '@leasehold/client/ratelimit'
import type { TestCluster } from '@leasehold/client/testing'
import { claim } from '../support/assertions.js'

const FIVE_AN_HOUR = [{ tokens: 5, perMs: 3_600_000 }]

async function setUp(cluster: TestCluster, options: FetchRateLimitOptions = {}, quota: Partial<QuotaInput> = {}) {
  const clients = [cluster.client(), cluster.client(), cluster.client()] as [Client, Client, Client]
  await cluster.until(clients[0].setQuota('q', { bandwidths: FIVE_AN_HOUR, perKey: true, ...quota }))
  const routes = clients.map((client) =>
    rateLimitFetch(client, 'q', { key: () => 'k', count: [401], wait: '2s', ...options })(
      async (_, status: number, ms: number) => {
        await new Promise<void>((resolve) => cluster.machine().after(ms, resolve))
        return new Response(null, { status })
      },
    ),
  )
  const send = (n: number, status: number, ms = 50, signal: AbortSignal | null = null) =>
    routes[n % 3]!(new Request('http://api.test/', { signal }), status, ms)
  /** Sends concurrent requests, and counts their outcomes. A 429 is `soon` if it says to retry after 1 s. */
  const burst = async (count: number, status: number, ms?: number) => {
    const outcomes: Record<string, number> = {}
    for (const response of await cluster.until(
      Promise.all(Array.from({ length: count }, (_, n) => send(n, status, ms))),
    )) {
      const soon = response.headers.get('retry-after') === '1'
      const outcome = response.status !== 429 ? response.status : soon ? 'soon' : 'locked'
      outcomes[outcome] = (outcomes[outcome] ?? 0) + 1
    }
    return outcomes
  }
  return { clients, send, burst }
}

claim('correct logins all pass while an attempt is left, and guesses stop at the limit', async (t, cluster) => {
  const { clients, burst } = await setUp(cluster)
  t.same(await burst(20, 200), { 200: 20 })
  t.same(await burst(4, 401), { 401: 4 })
  t.same(await burst(9, 200, 0), { 200: 9 })
  t.same(await burst(20, 401), { 401: 1, locked: 19 })
  const startMs = cluster.time.nowMs
  t.same(await burst(20, 200), { locked: 20 })
  t.ok(cluster.time.nowMs - startMs < 25, 'a lockout does not wait')
  await cluster.until(clients[0].resetKey('q', 'k'))
  t.same(await burst(9, 200), { 200: 9 })
})

for (const wait of [undefined, '100ms'] as const) {
  claim(`with wait: ${wait}, a request that outlasts it is told to retry soon`, async (t, cluster) => {
    const { burst } = await setUp(cluster, { wait })
    t.same(await burst(9, 200, 500), { 200: 5, soon: 4 })
    t.same(await burst(9, 401, 500), { 401: 5, soon: 4 })
    t.same(await burst(3, 401), { locked: 3 })
  })
}

claim('logins that wait for the next token share it', async (t, cluster) => {
  const { burst } = await setUp(cluster, {}, { bandwidths: [{ tokens: 1, perMs: 10_000 }] })
  await burst(1, 401)
  await cluster.advance(9_500)
  t.same(await burst(6, 200), { 200: 6 })
})

claim('a cost and an assigned plan apply, also if the quota itself refills quickly', async (t, cluster) => {
  const quota = { bandwidths: [{ tokens: 1_000, perMs: 1_000 }], plans: { strict: { bandwidths: FIVE_AN_HOUR } } }
  const { clients, burst } = await setUp(cluster, { cost: 2 }, quota)
  await cluster.until(clients[0].setKeyPlan('q', 'k', 'strict'))
  t.same(await burst(6, 200, 300), { 200: 6 })
  t.same(await burst(6, 401), { 401: 2, locked: 4 })
})

claim('the marks of a process that has gone expire, and its attempts stay counted', async (t, cluster) => {
  const { clients, send, burst } = await setUp(cluster, { wait: undefined })
  for (let n = 0; n < 5; n++) void send(2, 200, 1_000)
  await cluster.advance(100)
  await cluster.until(clients[2].close())
  await cluster.advance(49_000)
  t.same(await burst(3, 200), { soon: 2, 503: 1 })
  await cluster.advance(61_000)
  t.same(await burst(2, 200), { locked: 2 })
})

claim('an abort or a block ends the wait for a refund', async (t, cluster) => {
  const { clients, send } = await setUp(cluster)
  const holders = Promise.all(Array.from({ length: 5 }, () => send(0, 200, 1_000)))
  await cluster.advance(100)
  const controller = new AbortController()
  const [aborted, blocked] = [send(1, 200, 0, controller.signal), send(1, 200)]
  await cluster.advance(100)
  controller.abort()
  t.equal((await cluster.until(aborted)).status, 499)
  await cluster.until(clients[0].quota('q').block('k', '1h'))
  t.match(await (await cluster.until(blocked)).json(), { reason: 'blocked' })
  t.equal((await cluster.until(holders))[4]!.headers.get('ratelimit'), '"q";r=0;t=1')
})

claim('a shadow quota delays nothing', async (t, cluster) => {
  const { burst } = await setUp(cluster, {}, { shadow: true })
  const startMs = cluster.time.nowMs
  t.same(await burst(9, 200, 500), { 200: 9 })
  t.ok(cluster.time.nowMs - startMs < 1_000)
})
