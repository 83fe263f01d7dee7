/** The public quota API, tested against an in-memory server in simulated time. */

import type { Admission, Client, Quota } from '@leasehold/client'
import { rateLimitHeaders } from '@leasehold/client/ratelimit'
import type { TestCluster } from '@leasehold/client/testing'
import { scaled } from '../../support/effort.js'
import { claim, failure } from '../support/assertions.js'

const PLAIN = { bandwidths: [{ tokens: 100, perMs: 1_000, burst: 200 }] }
const SMALL = { bandwidths: [{ tokens: 10, perMs: 1_000, burst: 10 }] }

async function createQuota(cluster: TestCluster, client: Client, overrides: object = PLAIN): Promise<Quota> {
  await cluster.until(client.setQuota('api', { ...PLAIN, ...overrides }))
  return client.quota('api')
}

/** Takes tokens one at a time until none are left, and returns the count. */
function drain(quota: Quota): number {
  let count = 0
  while (quota.tryTake().ok) count++
  return count
}

claim('a specification is set, changed, read, listed and deleted', async (t, cluster) => {
  const client = cluster.client()
  const version = await cluster.until(client.setQuota('api', PLAIN))
  t.match(await cluster.until(client.getQuota('api')), {
    name: 'api',
    version,
    available: 200,
    outstanding: 0,
    weight: 1,
  })
  t.ok((await cluster.until(client.setQuota('api', SMALL))) > version)
  await cluster.until(client.setQuota('b', { ...PLAIN, parent: 'api' }))
  t.match(await failure(cluster.until(client.deleteQuota('api'))), { code: 'QUOTA_CONFLICT' })
  t.match(await failure(cluster.until(client.setQuota('c', { ...PLAIN, parent: 'x' }))), { code: 'QUOTA_CONFLICT' })
  t.match(await failure(client.setQuota('c', { bandwidths: [] })), { code: 'INVALID_ARGUMENT', executed: 'no' })
  t.match(await cluster.until(client.listQuotas({ limit: 1 })), { quotas: [{ name: 'api' }], next: 'api' })
  t.match(await cluster.until(client.listQuotas({ after: 'api' })), {
    quotas: [{ name: 'b', parent: 'api' }],
    next: null,
  })
  t.equal(await cluster.until(client.deleteQuota('b')), true)
  t.equal(await cluster.until(client.deleteQuota('b')), false)
  t.equal(await cluster.until(client.getQuota('b')), null)
  t.match(await failure(cluster.until(client.topKeys('api'))), { code: 'INVALID_ARGUMENT' })
})

claim(
  'tryTake is cold at first, then served from prefetched tokens, then empty until the refill',
  async (t, cluster) => {
    const client = cluster.client()
    const quota = await createQuota(cluster, client, SMALL)
    t.match(quota.tryTake(3), { ok: false, reason: 'cold' })
    await cluster.advance(50)
    t.match(quota.tryTake(3), { ok: true, how: 'exact' })
    t.same(await cluster.until(quota.take(7)), { taken: 7, how: 'exact' })
    const denied = quota.tryTake()
    t.match(denied, { ok: false })
    await cluster.advance(60)
    t.match(quota.tryTake(), { ok: false, reason: 'empty' })
    t.throws(() => quota.tryTake(0), { code: 'INVALID_ARGUMENT' })
    t.throws(() => quota.tryTake(1.5), { code: 'INVALID_ARGUMENT' })
    t.throws(() => quota.tryTake(11), { code: 'INVALID_ARGUMENT' }, 'it can never be admitted')
    await cluster.advance(1_100)
    t.match(await cluster.until(quota.take(5)), { taken: 5 })
    t.match(await cluster.until(client.getQuota('api')), { spec: undefined, name: 'api' })
  },
)

claim('under full demand, nearly all of burst + refill is admitted, and never more', async (t, cluster) => {
  const client = cluster.client()
  const quota = await createQuota(cluster, client)
  const seconds = scaled(20, 5)
  let admitted = 0
  for (let ms = 0; ms < seconds * 1_000; ms += 5) {
    for (let i = 0; i < 20; i++) if (quota.tryTake().ok) admitted++
    await cluster.advance(5)
  }
  const bound = 200 + 100 * seconds
  t.ok(admitted <= bound, `${admitted} of ${bound}`)
  t.ok(admitted >= 0.95 * bound, `${admitted} of ${bound}`)
})

claim('waiting takes are served in order', async (t, cluster) => {
  const client = cluster.client()
  const quota = await createQuota(cluster, client, SMALL)
  const order: number[] = []
  const waits = [4, 6, 5].map((tokens, i) => quota.take(tokens).then(() => order.push(i)))
  await cluster.until(Promise.all(waits))
  t.same(order, [0, 1, 2])
  const upTo = await cluster.until(quota.take(10, { upTo: true }))
  t.ok(upTo.taken >= 1 && upTo.taken <= 10)
})

claim('a take that cannot be served in time fails early, and an aborted take uses no tokens', async (t, cluster) => {
  const client = cluster.client()
  const quota = await createQuota(cluster, client, SMALL)
  t.equal((await cluster.until(quota.take(10))).taken, 10)
  const late = await cluster.until(failure(quota.take(10, { timeout: '300ms' })))
  t.match(late, { code: 'QUOTA_EXCEEDED', executed: 'no' })
  t.ok(late.retryAfterMs! > 0)
  const controller = new AbortController()
  const abortedTake = failure(quota.take(10, { signal: controller.signal }))
  await cluster.advance(20)
  controller.abort()
  t.match(await cluster.until(abortedTake), { code: 'ABORTED', executed: 'no' })
  t.match(await failure(quota.take(5, { signal: AbortSignal.abort() })), { code: 'ABORTED' })
  t.match(await failure(quota.take(0)), { code: 'INVALID_ARGUMENT' })
  t.match(await failure(quota.take(1, { timeout: 'soon' as never })), { code: 'INVALID_ARGUMENT' })
  await cluster.advance(2_000)
  t.equal((await cluster.until(quota.take(10))).taken, 10, 'the failed takes used no tokens')
  t.match(await cluster.until(failure(client.quota('nobody').take())), { code: 'QUOTA_NOT_FOUND' })
})

claim("a closed quota rejects takes, even with whenUnavailable: 'allow'", async (t, cluster) => {
  const quota = await createQuota(cluster, cluster.client(), { ...SMALL, whenUnavailable: 'allow' })
  await cluster.until(quota.take())
  await cluster.until(quota.close())
  t.match(quota.tryTake(), { ok: false, reason: 'unavailable' })
})

claim('unused tokens can be given back, and return to the cluster when the quota is closed', async (t, cluster) => {
  const [a, b] = [cluster.client({ name: 'a' }), cluster.client({ name: 'b' })]
  const quota = await createQuota(cluster, a, { bandwidths: [{ tokens: 1, perMs: 60_000, burst: 100 }] })
  await cluster.until(quota.take(60))
  const held = quota.peek()
  t.equal(quota.giveBack(25), 25)
  t.equal(quota.peek(), held + 25)
  t.equal(quota.giveBack(1_000), 35, 'no more than was taken')
  t.equal(drain(quota) >= 60, true)
  t.equal(quota.giveBack(40), 40)
  await cluster.until(quota.close())
  await quota.close()
  t.match(await failure(quota.take(5)), { code: 'CLOSED' })
  await cluster.advance(2_500)
  const rest = await cluster.until(b.admit('api', null, 40))
  t.equal(rest.admitted, true, 'the 40 tokens are available to other clients')
})

claim('unused prefetched tokens are returned before they expire', async (t, cluster) => {
  const [a, b] = [cluster.client({ name: 'a' }), cluster.client({ name: 'b' })]
  const quota = await createQuota(cluster, a, { bandwidths: [{ tokens: 10, perMs: 3_600_000 }] })
  t.match(quota.tryTake(8), { ok: false, reason: 'cold' })
  await cluster.advance(100)
  t.equal(quota.peek(), 8)
  t.match(await cluster.until(b.admit('api', null, 5)), { admitted: false })
  await cluster.advance(6_000)
  t.equal(quota.peek(), 0)
  t.match(await cluster.until(b.admit('api', null, 10)), { admitted: true }, 'all ten are there')
  await cluster.advance(60_000)
  t.match(await cluster.until(a.getQuota('api')), { available: 0, outstanding: 0 })
})

claim(
  'after a rejection, a smaller take is served, and an equal one as soon as tokens are available',
  async (t, cluster) => {
    const [a, b] = [cluster.client({ name: 'a' }), cluster.client({ name: 'b' })]
    const quota = await createQuota(cluster, a, { bandwidths: [{ tokens: 10, perMs: 3_600_000 }] })
    const other = b.quota('api')
    await cluster.until(other.take(4))
    const late = await cluster.until(failure(quota.take(8, { timeout: '2s' })))
    t.match(late, { code: 'QUOTA_EXCEEDED' })
    t.ok(late.retryAfterMs! > 700_000, 'the time needed to refill two tokens')
    t.match(await cluster.until(quota.take(1)), { taken: 1 })
    t.match(await cluster.until(failure(quota.take(8, { timeout: '2s' }))), { code: 'QUOTA_EXCEEDED' })
    t.equal(other.giveBack(4), 4)
    await cluster.until(other.close())
    await cluster.advance(3_000)
    t.match(quota.tryTake(8), { ok: false, reason: 'empty' })
    await cluster.advance(100)
    t.match(quota.tryTake(8), { ok: true }, 'the four returned tokens are available')
  },
)

claim('prefetched tokens expire, including while the machine is suspended', async (t, cluster) => {
  const machine = cluster.machine()
  const client = cluster.client({ machine })
  const quota = await createQuota(cluster, client, { bandwidths: [{ tokens: 1, perMs: 60_000, burst: 100 }] })
  await cluster.until(quota.take(50))
  t.equal(quota.giveBack(30), 30)
  machine.sleep(60_000)
  await cluster.advance(60_001)
  t.equal(quota.peek(), 0)
  t.equal(quota.giveBack(1), 0)
  t.match(quota.tryTake(), { ok: false })
  await cluster.advance(500)
  const left = drain(quota)
  t.ok(left <= 51, `${left}: what it held counts as spent`)
})

claim('a shadow quota admits everything and counts what it would have rejected', async (t, cluster) => {
  const client = cluster.client()
  const quota = await createQuota(cluster, client, { ...SMALL, shadow: true })
  t.match(await cluster.until(quota.take(10)), { taken: 10 })
  await cluster.advance(50)
  let shadowed = 0
  for (let i = 0; i < 50; i++) {
    const taken = quota.tryTake()
    if (taken.ok && taken.how === 'shadow') shadowed++
    t.equal(taken.ok, true)
  }
  t.ok(shadowed > 30)
  t.equal(quota.counts.shadow, shadowed)
  t.match(await cluster.until(quota.take(9)), { taken: 9, how: 'shadow' })
  const admissions: Admission[] = []
  for (let i = 0; i < 15; i++) admissions.push(await cluster.until(client.admit('api', null, 5)))
  t.equal(
    admissions.every(({ admitted }) => admitted),
    true,
  )
  t.ok(admissions.some((one) => one.admitted && one.how === 'shadow'))
})

claim('the admissions of a shadow quota have no RateLimit headers, even for its last token', async (t, cluster) => {
  const client = cluster.client()
  const spec = { bandwidths: [{ tokens: 2, perMs: 86_400_000 }], perKey: true, shadow: true }
  await cluster.until(client.setQuota('api', spec))
  for (const how of ['key', 'key', 'shadow']) {
    const admission = await cluster.until(client.admit('api', 'k'))
    t.strictSame([admission.admitted && admission.how, rateLimitHeaders('api', admission)], [how, {}])
  }
})

claim('admit is decided by the member, and a rejection includes retryAfterMs', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('api', SMALL))
  t.match(await cluster.until(client.admit('api')), { admitted: true, taken: 1, remaining: 9, limit: 10, how: 'exact' })
  let admitted = 1
  let denied: Admission | null = null
  for (let i = 0; i < 12; i++) {
    const one = await cluster.until(client.admit('api'))
    if (one.admitted) admitted++
    else denied = one
  }
  t.equal(admitted, 10)
  t.match(denied, { admitted: false, limit: 10 })
  t.ok(denied !== null && !denied.admitted && denied.retryAfterMs >= 1)
  t.match(await failure(cluster.until(client.admit('api', null, 11))), { code: 'INVALID_ARGUMENT' })
  t.match(
    await failure(cluster.until(client.admit('api', 'key'))),
    { code: 'INVALID_ARGUMENT' },
    'the quota is not per-key',
  )
  t.match(await failure(client.admit('api', null, 0)), { code: 'INVALID_ARGUMENT' })
  t.match(await failure(cluster.until(client.admit('nobody'))), { code: 'QUOTA_NOT_FOUND' })
})

claim('takeAll takes from all quotas or from none', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('much', PLAIN))
  await cluster.until(client.setQuota('little', { bandwidths: [{ tokens: 1, perMs: 60_000, burst: 2 }] }))
  const both = [{ quota: 'much', cost: 50 }, { quota: 'little' }]
  t.match(await cluster.until(client.takeAll(both)), { admitted: true })
  t.match(await cluster.until(client.takeAll(both)), { admitted: true })
  t.match(await cluster.until(client.takeAll(both)), { admitted: false })
  t.match(
    await cluster.until(client.takeAll([{ quota: 'much', cost: 100 }])),
    { admitted: true },
    'the rejected call took nothing',
  )
})

claim('takeAll is atomic across a shared quota and a per-key quota', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('all', { bandwidths: [{ tokens: 6, perMs: 3_600_000 }] }))
  await cluster.until(client.setQuota('each', { bandwidths: [{ tokens: 4, perMs: 3_600_000 }], perKey: true }))
  const take = async (key: string, cost = 1) => {
    const { admitted } = await cluster.until(
      client.takeAll([
        { quota: 'all', cost },
        { quota: 'each', key, cost },
      ]),
    )
    return admitted
  }
  t.same([await take('a', 3), await take('a', 2), await take('a'), await take('a')], [true, false, true, false])
  t.same([await take('b', 3), await take('b', 2), await take('b')], [false, true, false], 'the keys share six tokens')
  t.match(
    await cluster.until(client.admit('each', 'b', 2)),
    { admitted: true, how: 'key', limit: 4 },
    'nothing was lost',
  )
  t.match(await cluster.until(client.admit('each', 'a')), { admitted: false })
  t.match(await failure(cluster.until(client.admit('each'))), { code: 'INVALID_ARGUMENT' })
  t.match(await failure(cluster.until(client.admit('all', 'a'))), { code: 'INVALID_ARGUMENT' })
  t.match(await failure(cluster.until(client.quota('each').take())), { code: 'INVALID_ARGUMENT' })
  const { keys } = await cluster.until(client.topKeys('each'))
  t.same(keys.map(({ key }) => key).sort(), ['a', 'b'], 'both keys requested the same amount')
  t.equal((await cluster.until(client.topKeys('each', { limit: 1, timeout: '5s' }))).keys.length, 1)
  t.equal(
    (await cluster.until(client.topKeys('each', 1, { timeout: '5s' }))).keys.length,
    1,
    'the limit may be passed as a number',
  )
})

claim('a per-key quota that is deleted and recreated starts full, even after a restart', async (t, cluster) => {
  const client = cluster.client({ timeout: '5s' })
  const each = { bandwidths: [{ tokens: 4, perMs: 3_600_000 }], perKey: true }
  const take = async () => (await cluster.until(client.admit('each', 'acme', 4))).admitted
  await cluster.until(client.setQuota('each', each))
  t.same([await take(), await take()], [true, false])
  await cluster.until(client.deleteQuota('each'))
  await cluster.until(client.setQuota('each', each))
  await cluster.restart()
  t.same([await take(), await take()], [true, false])
})

claim('a quota admits exactly its limit across restarts', async (t, cluster) => {
  const client = cluster.client({ timeout: '5s' })
  await cluster.until(client.setQuota('hourly', { bandwidths: [{ tokens: 10, perMs: 3_600_000, burst: 10 }] }))
  let admitted = 0
  for (let restart = 0; restart < 3; restart++) {
    for (let i = 0; i < 3; i++) if ((await cluster.until(client.admit('hourly'))).admitted) admitted++
    await cluster.restart()
  }
  for (let i = 0; i < 10; i++) if ((await cluster.until(client.admit('hourly'))).admitted) admitted++
  t.equal(admitted, 10)
})

claim('whenUnavailable decides the outcome while the cluster is unreachable', async (t, cluster) => {
  const client = cluster.client({ timeout: '1s' })
  const deny = await createQuota(cluster, client, SMALL)
  await cluster.until(client.setQuota('open', { ...SMALL, whenUnavailable: 'allow' }))
  const allow = client.quota('open')
  await cluster.until(Promise.all([deny.take(10), allow.take(10)]))
  cluster.partition()
  await cluster.advance(6_000)
  t.match(deny.tryTake(), { ok: false })
  allow.tryTake()
  await cluster.advance(4_000)
  t.match(deny.tryTake(), { ok: false, reason: 'unavailable' })
  t.match(allow.tryTake(), { ok: true, how: 'unavailable' })
  t.ok(allow.counts.unavailable > 0)
  cluster.heal()
  await cluster.advance(20_000)
  await cluster.until(deny.take(1))
  t.match(await cluster.until(allow.take(1)), { taken: 1 })
})

claim('clients waiting on a small bucket are served in turn and get most of the refill', async (t, cluster) => {
  const clients = Array.from({ length: 3 }, () => cluster.client())
  await createQuota(cluster, clients[0]!, { bandwidths: [{ tokens: 5, perMs: 1_000, burst: 1 }] })
  // Use up the initial burst, which would go to the first caller before any client waits.
  await cluster.until(clients[0]!.admit('api'))
  const taken = clients.map(() => 0)
  const ended = new AbortController()
  const loops = clients.map(async (client, at) => {
    while (!ended.signal.aborted) {
      await client.quota('api').take(1, { signal: ended.signal })
      taken[at]!++
    }
  })
  await cluster.advance(10_000)
  ended.abort()
  await cluster.until(Promise.allSettled(loops))
  t.ok(Math.max(...taken) - Math.min(...taken) <= 1, `${taken} each`)
  t.ok(taken[0]! + taken[1]! + taken[2]! >= 36, `${taken} of 50`)
})
