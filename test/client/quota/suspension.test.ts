/** Pausing a quota, blocking a key, and checking without a charge. */
import type { Quota, QuotaInput } from '@leasehold/client'
import { rateLimitFetch } from '@leasehold/client/ratelimit'
import type { TestCluster } from '@leasehold/client/testing'
import { FRAME_KIND, LIMITS, openFrame } from '@leasehold/protocol'
import { claim, failure } from '../support/assertions.js'

const FOREVER = Number.POSITIVE_INFINITY
const PLENTY = { bandwidths: [{ tokens: 1_000, perMs: 1_000 }] }
const FIVE_PER_KEY = { bandwidths: [{ tokens: 5, perMs: 86_400_000 }], perKey: true }

async function setUp(cluster: TestCluster, spec: QuotaInput) {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', spec))
  return { client, quota: client.quota('q'), other: cluster.client().quota('q') }
}

/** Makes each handle hold prefetched tokens. */
async function fillBuffers(cluster: TestCluster, quotas: readonly Quota[]): Promise<void> {
  for (const quota of quotas) for (let n = 0; n < 5; n++) quota.tryTake()
  await cluster.advance(600)
  if (quotas.some((quota) => quota.peek() === 0)) throw new Error('a client holds no tokens')
}

function delayFrames(cluster: TestCluster, ...kinds: number[]): void {
  cluster.network.latencyMs = (_, bytes) => (bytes !== null && kinds.includes(openFrame(bytes).kind) ? 400 : 0)
}

const reasonOf = (quota: Quota) => {
  const result = quota.tryTake()
  return result.ok ? 'ok' : result.reason
}

claim('a pause of any length stops every client, and waiting takes resume when it ends', async (t, cluster) => {
  const { client, quota, other } = await setUp(cluster, PLENTY)
  await cluster.until(client.setQuota('child', { ...PLENTY, parent: 'q' }))
  const all = [quota, other, cluster.client().quota('child')]
  for (const ms of [1, 50, 999, 7_000]) {
    await fillBuffers(cluster, all)
    const startMs = cluster.time.nowMs
    const pausing = quota.pause(ms)
    t.match([quota.peek(), quota.tryTake()], [0, { reason: 'paused', retryAfterMs: ms }], `${ms} ms: stops at once`)
    await cluster.until(pausing)
    await cluster.advance(20)
    if (ms > 1) t.same(all.map(reasonOf), ['paused', 'paused', 'paused'])
    const resumed = all.map((one) => one.take(1, { timeout: FOREVER }).then(() => cluster.time.nowMs - startMs))
    for (const afterMs of await cluster.until(Promise.all(resumed)))
      t.ok(afterMs >= ms && afterMs < ms + 200, `${ms} ms: resumed after ${afterMs} ms of simulated time`)
  }
})

claim('a pause of 0 changes nothing, and neither does a shorter or an invalid one', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, PLENTY)
  await fillBuffers(cluster, [quota])
  await quota.pause(0)
  for (const invalid of [-1, Number.NaN, FOREVER, LIMITS.suspensionMsMax + 1])
    await t.rejects(quota.pause(invalid), { code: 'INVALID_ARGUMENT', message: /duration/ })
  await t.rejects(quota.pause('1s', { signal: AbortSignal.abort() }), { code: 'ABORTED' })
  t.equal(reasonOf(quota), 'ok')
  await cluster.until(Promise.all([quota.pause('1m'), quota.pause('0s'), quota.pause(1)]))
  quota.giveBack(1)
  await cluster.advance(5)
  t.equal(reasonOf(quota), 'paused')
  t.ok((await cluster.until(client.getQuota('q')))!.pausedMs > 59_000)
})

claim('the longest pause survives a restart, fails short takes early, and ends on resume', async (t, cluster) => {
  const { client, quota, other } = await setUp(cluster, PLENTY)
  await cluster.until(quota.pause(LIMITS.suspensionMsMax))
  const waiting = other.take(1, { timeout: FOREVER })
  const error = await cluster.until(failure(other.take(1, { timeout: '1h' })), 100)
  t.match(error, { code: 'QUOTA_EXCEEDED', reason: 'paused', message: /q is paused/ })
  t.ok(error.retryAfterMs! > LIMITS.suspensionMsMax - 1_000)
  await cluster.restart()
  await cluster.advance(10_000)
  t.match(await cluster.until(client.admit('q')), { admitted: false, reason: 'paused' })
  const poller = cluster.client()
  for (let n = 0; n < 50; n++) {
    poller.quota('q').tryTake()
    await cluster.advance(100)
  }
  t.ok(poller.stats().requests <= 6, `${poller.stats().requests} polls in 5 s`)
  await cluster.until(quota.resume())
  await cluster.until(Promise.all([waiting, quota.take()]), 200)
  await cluster.advance(300)
  t.equal(reasonOf(poller.quota('q')), 'ok')
  t.equal((await cluster.until(client.getQuota('q')))!.pausedMs, 0)
})

claim('a pause ends with its quota', async (t, cluster) => {
  const { client, quota } = await setUp(cluster, PLENTY)
  await cluster.until(quota.pause('1d'))
  await cluster.until(client.deleteQuota('q'))
  t.equal(reasonOf(quota), 'paused')
  await cluster.advance(1_500)
  t.equal(reasonOf(quota), 'notFound')
})

claim('idle clients whose tokens are from before a restart learn of a pause', async (t, cluster) => {
  const { quota, other } = await setUp(cluster, PLENTY)
  const holders = [other, cluster.client().quota('q'), cluster.client().quota('q')]
  await fillBuffers(cluster, holders)
  await cluster.restart()
  t.ok(holders.every((one) => one.peek() > 0))
  await cluster.until(quota.pause('1m'))
  await cluster.advance(1_000)
  t.same(holders.map(reasonOf), ['paused', 'paused', 'paused'])
})

for (const olderPauses of [0, LIMITS.welcomePausesMax]) {
  claim(`a client that reconnects stops before any reply, with ${olderPauses} older pauses`, async (t, cluster) => {
    const { client, quota } = await setUp(cluster, PLENTY)
    await cluster.until(client.setQuota('child', { ...PLENTY, parent: 'q' }))
    await cluster.until(client.setQuota('unrelated', PLENTY))
    for (let n = 0; n < olderPauses; n++) {
      const name = `${n}`.padEnd(LIMITS.nameBytesMax, 'x')
      await cluster.until(client.setQuota(name, PLENTY).then(() => client.quota(name).pause('1d')))
    }
    const holder = cluster.client()
    const held = ['q', 'child', 'unrelated'].map((name) => holder.quota(name))
    await fillBuffers(cluster, held)
    delayFrames(cluster, FRAME_KIND.pushes)
    const pausing = quota.pause('1m')
    await cluster.advance(150)
    cluster.network.cut()
    delayFrames(cluster, FRAME_KIND.replies)
    t.same(held.map(reasonOf), ['ok', 'ok', 'ok'], 'the push was lost')
    await cluster.advance(350)
    t.same(held.map(reasonOf), ['cold', 'cold', 'ok'])
    cluster.network.latencyMs = () => 0
    await cluster.until(pausing)
    await cluster.advance(400)
    t.same(held.map(reasonOf), ['paused', 'paused', 'ok'], 'the replies report the pause')
    await cluster.until(quota.resume())
    await cluster.until(Promise.all(held.map((one) => one.take(1, { timeout: FOREVER }))), 100)
  })
}

claim('a waiting take succeeds if a pause ends while the welcome is in transit', async (t, cluster) => {
  const { quota, other } = await setUp(cluster, PLENTY)
  await fillBuffers(cluster, [other])
  delayFrames(cluster, FRAME_KIND.pushes, FRAME_KIND.welcome)
  await cluster.until(quota.pause('1h'))
  await cluster.advance(150)
  cluster.network.cut()
  await cluster.advance(250)
  delayFrames(cluster)
  await cluster.until(cluster.client().quota('q').resume())
  t.ok(other.peek() > 0, 'the welcome has not arrived')
  t.same(await cluster.until(other.take(100, { timeout: '10s' })), { taken: 100, how: 'exact' })
})

claim('tokens that were granted just before a pause are not spent after it', async (t, cluster) => {
  const { quota } = await setUp(cluster, PLENTY)
  cluster.network.latencyMs = () => 10
  for (const afterMs of [0, 5, 15, 20]) {
    await cluster.until(quota.take())
    const startMs = cluster.time.nowMs
    const taken = quota.take(300, { timeout: FOREVER }).then(() => cluster.time.nowMs - startMs)
    await cluster.advance(afterMs)
    await cluster.until(quota.pause('2s'))
    t.ok((await cluster.until(taken)) >= 2_000, `paused ${afterMs} ms after the draw`)
  }
})

for (const lenient of [{ shadow: true }, { whenUnavailable: 'allow' }] as const) {
  claim(`a pause holds in an outage with ${Object.keys(lenient)}, even if its request failed`, async (t, cluster) => {
    const { quota, other } = await setUp(cluster, { ...PLENTY, ...lenient })
    await fillBuffers(cluster, [quota, other])
    await cluster.until(other.pause('10s'))
    await cluster.advance(1_500)
    await cluster.stop()
    t.equal((await cluster.until(failure(quota.pause('20s', { timeout: '1s' })))).code, 'UNREACHABLE')
    const waiting = other.take(1, { timeout: FOREVER })
    await cluster.advance(5_000)
    t.same([quota, other].map(reasonOf), ['paused', 'paused'])
    t.match(await cluster.until(failure(quota.take(1, { timeout: '1s' }))), { reason: 'paused' })
    await cluster.advance(5_000)
    t.same([quota, other].map(reasonOf), ['paused', 'ok'])
    t.match(await cluster.until(waiting, 1), { how: 'unavailable' })
  })
}

claim('a block rejects one key without charging it, and its takes resume after unblock', async (t, cluster) => {
  const { client, quota, other } = await setUp(cluster, FIVE_PER_KEY)
  await cluster.until(Promise.all([quota.block('k', '1h'), quota.block('k', 0), quota.block('brief', '3s')]))
  await cluster.restart()
  const blocked = { code: 'QUOTA_EXCEEDED', reason: 'blocked' }
  t.match(await cluster.until(failure(other.take(1, { key: 'k' }))), blocked)
  t.match(await cluster.until(failure(other.reserve(1, { key: 'k' }))), blocked)
  t.match(await cluster.until(client.check('q', 'k')), { admitted: false, reason: 'blocked' })
  t.ok((await cluster.until(client.getKey('q', 'k'))).blockedMs > 3_590_000)
  const route = rateLimitFetch(client, 'q', { key: () => 'k', whenUnavailable: 'allow' })(() => new Response())
  const response = await cluster.until(route(new Request('http://api.test/')))
  t.match([response.status, response.headers.get('retry-after'), await response.json()], [429, /^3\d{3}$/, blocked])
  const [own, remote] = [quota, other].map((one) => one.take(1, { key: 'k', timeout: FOREVER }))
  await cluster.until(other.take(1, { key: 'brief', timeout: '4s' }))
  await cluster.until(quota.unblock('k'))
  await cluster.until(own!, 20)
  await cluster.until(remote!, 1_050)
  t.match(await cluster.until(client.getKey('q', 'k')), { remaining: 3, blockedMs: 0 })
  await t.rejects(quota.block(null as never, '1s'), { code: 'INVALID_ARGUMENT' })
  await t.rejects(quota.unblock(null as never), { code: 'INVALID_ARGUMENT' })
})

claim('a pause of a per-key quota stops its own keyed takes at once', async (t, cluster) => {
  const { quota } = await setUp(cluster, FIVE_PER_KEY)
  void quota.pause('1m')
  const [short, long] = [failure(quota.take(1, { key: 'a' })), quota.take(1, { key: 'b', timeout: FOREVER })]
  t.match(await cluster.until(short, 100), { reason: 'paused' })
  await cluster.until(quota.resume())
  t.match(await cluster.until(long, 20), { taken: 1 })
})

claim('check answers as admit would, and charges nothing', async (t, cluster) => {
  const { client } = await setUp(cluster, FIVE_PER_KEY)
  await cluster.until(client.admit('q', 'k', 2))
  t.match(await cluster.until(client.check('q', 'k', { cost: 3 })), { admitted: true, taken: 0, remaining: 3 })
  t.match(await cluster.until(client.check('q', 'k', { cost: 4 })), { admitted: false, remaining: 3 })
  t.equal((await cluster.until(failure(client.check('q', 'k', { cost: 6 })))).name, 'NeverAdmittedError')
})
