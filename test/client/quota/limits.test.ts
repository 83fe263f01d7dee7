/** Quota behavior that users rely on: available tokens are granted, waits are minimal, and changes apply during use. */
import { type Admission, type Client, NeverAdmittedError, type Quota } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import type { Test } from 'tap'
import { claim, failure } from '../support/assertions.js'

const HOUR = 3_600_000

function expectDenied(t: Test, answer: Admission): Extract<Admission, { admitted: false }> {
  if (answer.admitted) t.fail('it was admitted')
  return answer as Extract<Admission, { admitted: false }>
}

async function set(cluster: TestCluster, client: Client, name: string, tokens: number, perMs: number, more = {}) {
  await cluster.until(client.setQuota(name, { bandwidths: [{ tokens, perMs }], ...more }))
}

claim('both halves of a new quota can be taken in quick succession', async (t, cluster) => {
  const client = cluster.client()
  for (const perMs of [HOUR, 1_000]) {
    for (let ms = 0; ms <= 60; ms += 5) {
      const name = `batch-${perMs}-${ms}`
      await set(cluster, client, name, 10, perMs)
      t.match(await cluster.until(client.admit(name, null, 5)), { admitted: true })
      await cluster.advance(ms)
      t.match(await cluster.until(client.admit(name, null, 5)), { admitted: true }, `${name}: five are left`)
    }
  }
})

claim('with two bandwidths, the exhausted one determines retryAfterMs', async (t, cluster) => {
  const client = cluster.client()
  const minute = { tokens: 100, perMs: 60_000 }
  await cluster.until(client.setQuota('api', { bandwidths: [minute, { tokens: 10_000, perMs: 24 * HOUR }] }))
  await cluster.until(client.admit('api', null, 100))
  const { retryAfterMs } = expectDenied(t, await cluster.until(client.admit('api')))
  t.ok(retryAfterMs > 500 && retryAfterMs < 800, `${retryAfterMs} ms: one token is refilled every 603 ms`)
  t.match(await cluster.until(client.quota('api').take(3, { timeout: '5s' })), { taken: 3 })
})

claim('takeAll names the quota that is exhausted', async (t, cluster) => {
  const client = cluster.client()
  await set(cluster, client, 'much', 100, HOUR)
  await set(cluster, client, 'little', 2, HOUR)
  const both = [{ quota: 'much' }, { quota: 'little', cost: 2 }]
  t.match(await cluster.until(client.takeAll(both)), { admitted: true })
  const { quota, limit, remaining } = expectDenied(t, await cluster.until(client.takeAll(both)))
  t.same([quota, limit, remaining], ['little', 2, 0])
})

/** Calls tryTake every 20 ms for `ms`. Returns the count of each outcome (`how` or `reason`). */
async function countOutcomes(cluster: TestCluster, quota: Quota, ms: number): Promise<Record<string, number>> {
  const seen: Record<string, number> = {}
  for (let at = 0; at < ms; at += 20) {
    const answer = quota.tryTake()
    const outcome = answer.ok ? answer.how : answer.reason
    seen[outcome] = (seen[outcome] ?? 0) + 1
    await cluster.advance(20)
  }
  return seen
}

claim('lowering a quota or its parent takes effect while the quota is in use', async (t, cluster) => {
  const client = cluster.client()
  await set(cluster, client, 'all', 1_000, 1_000)
  await set(cluster, client, 'api', 100, 1_000, { parent: 'all' })
  const quota = client.quota('api')
  t.ok((await countOutcomes(cluster, quota, 1_000)).exact! > 45)
  await set(cluster, client, 'api', 5, 1_000, { parent: 'all' })
  await countOutcomes(cluster, quota, 1_000)
  const lowered = (await countOutcomes(cluster, quota, 4_000)).exact!
  t.ok(lowered >= 17 && lowered <= 25, `${lowered} in 4 s, of 5 a second`)
  await set(cluster, client, 'api', 100, 1_000, { parent: 'all' })
  await set(cluster, client, 'all', 5, 1_000)
  await countOutcomes(cluster, quota, 1_000)
  const above = (await countOutcomes(cluster, quota, 4_000)).exact!
  t.ok(above >= 17 && above <= 25, `${above} in 4 s, with a parent limit of 5 a second`)
  t.match(await cluster.until(failure(quota.take(6))), { code: 'INVALID_ARGUMENT', cost: 6, limit: 5 })
})

claim('raising a quota takes effect for larger takes and for waiting takes', async (t, cluster) => {
  const client = cluster.client()
  const quota = client.quota('api')
  await set(cluster, client, 'api', 10, HOUR)
  await cluster.until(quota.take(8))
  t.match(await cluster.until(failure(quota.take(50))), { code: 'INVALID_ARGUMENT', cost: 50, limit: 10 })
  const waits = quota.take(5, { timeout: '1h' })
  await set(cluster, client, 'api', 100, 1_000)
  await cluster.advance(1_100)
  t.match(await Promise.race([waits, 'still waits']), { taken: 5 }, 'a second later')
  t.match(quota.tryTake(50), { ok: false })
  await cluster.advance(1_000)
  t.match(quota.tryTake(50), { ok: true })
  t.match(await cluster.until(quota.take(60)), { taken: 60 })
})

claim('a cost above the limit is rejected with cost and limit, and other waiters are served', async (t, cluster) => {
  const client = cluster.client()
  await set(cluster, client, 'api', 5, 1_000)
  const quota = client.quota('api')
  const [eight, two] = [failure(quota.take(8)), quota.take(2)]
  const error = await cluster.until(eight)
  t.ok(error instanceof NeverAdmittedError)
  t.match(error, { code: 'INVALID_ARGUMENT', cost: 8, limit: 5, message: /8 .* 5/ })
  t.match(await cluster.until(two), { taken: 2 })
  t.match(await cluster.until(failure(client.admit('api', null, 8))), { cost: 8, limit: 5, message: /8 .* 5/ })
  t.match(await cluster.until(quota.take(8, { upTo: true })), { taken: Number })
  await cluster.advance(10_000)
  t.match(quota.tryTake(8), { reason: 'cold' }, 'the limit may have been raised since')
  await cluster.advance(1_000)
  t.throws(() => quota.tryTake(8), { code: 'INVALID_ARGUMENT', message: /8 .* 5/ }, 'the limit was not raised')
  t.throws(() => quota.tryTake(Number.NaN), { code: 'INVALID_ARGUMENT' })
  await cluster.advance(100)
  t.match(await cluster.until(quota.take(5)), { taken: 5 }, 'the quota is still usable')
  t.throws(() => quota.tryTake(1.5), { code: 'INVALID_ARGUMENT' })
})

claim('a missing quota is reported as not found, and is enforced once created', async (t, cluster) => {
  const client = cluster.client()
  const quota = client.quota('api')
  quota.tryTake()
  await cluster.advance(50)
  t.match(quota.tryTake(), { ok: false, reason: 'notFound' })
  t.match(await cluster.until(failure(quota.take())), { code: 'QUOTA_NOT_FOUND' })
  const both = [{ quota: 'api' }, { quota: 'other' }]
  t.match(await cluster.until(failure(client.takeAll(both))), { code: 'QUOTA_NOT_FOUND', message: /api/ })
  await set(cluster, client, 'api', 10, 1_000)
  t.match(await cluster.until(quota.take()), { taken: 1 })
  t.match(await cluster.until(failure(client.takeAll(both))), { code: 'QUOTA_NOT_FOUND', message: /other/ })
  t.equal(await cluster.until(client.deleteQuota('api')), true)
  t.ok((await countOutcomes(cluster, quota, 2_000)).notFound! > 50)
  await set(cluster, client, 'api', 10, 1_000)
  await countOutcomes(cluster, quota, 1_000)
  t.ok((await countOutcomes(cluster, quota, 1_000)).exact! >= 9)
})

claim('an unreachable quota is reported as unavailable, not as exhausted', async (t, cluster) => {
  const client = cluster.client()
  await set(cluster, client, 'strict', 10, 1_000)
  await set(cluster, client, 'open', 10, 1_000, { whenUnavailable: 'allow' })
  const [strict, open] = [client.quota('strict'), client.quota('open')]
  await cluster.until(Promise.all([strict.take(), open.take()]))
  await cluster.advance(6_000)
  cluster.partition()
  t.match(await cluster.until(failure(strict.take(1, { timeout: 250 }))), { code: 'UNREACHABLE', executed: 'no' })
  t.match(await cluster.until(open.take(1, { timeout: 250 })), { how: 'unavailable' })
  await cluster.advance(500)
  t.same(await countOutcomes(cluster, strict, 60_000), { unavailable: 3_000 })
  t.same(await countOutcomes(cluster, open, 10_000), { unavailable: 500 })
  const waits = strict.take(1, { timeout: '1m' })
  cluster.heal()
  t.match(await cluster.until(waits), { how: 'exact' }, 'a take with time left waits for the cluster to return')
  await cluster.advance(1_000)
  t.ok((await countOutcomes(cluster, open, 1_000)).exact! >= 9)
})

claim('a closed quota can be reopened, and no token is counted twice', async (t, cluster) => {
  const client = cluster.client()
  await set(cluster, client, 'api', 10, HOUR)
  const held = client.quota('api')
  await cluster.until(held.take(3))
  await cluster.until(held.close())
  t.match(held.tryTake(), { ok: false, reason: 'unavailable' })
  t.equal(client.quota('api'), held)
  t.match(await cluster.until(held.take(3)), { taken: 3 })
  for (let n = 0; n < 1_100; n++) client.quota(`other-${n}`)
  await cluster.advance(100)
  const again = client.quota('api')
  t.not(again, held, 'the old object was evicted')
  let taken = 0
  while (
    taken < 20 &&
    (await cluster.until(
      again.take(1, { timeout: 100 }).then(
        () => true,
        () => false,
      ),
    ))
  )
    taken++
  t.equal(taken, 4)
})
