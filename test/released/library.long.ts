/**
 * Backward compatibility of the client library: the functions, options and fields that a release documented. Compiling
 * this file checks the types, and running it checks the behavior. If it fails, fix the library, not this file.
 */
import {
  createClient,
  type LeaseEvent,
  LeaseHeldError,
  LeaseholdError,
  LeaseLostError,
  NotTransferredError,
} from '@leasehold/client'
import {
  createFence,
  FencedError,
  fenceHook,
  levelFenceStore,
  memoryFenceStore,
  sqlFence,
} from '@leasehold/client/fence'
import { rateLimitHeaders, rateLimitHook, rateLimitMiddleware } from '@leasehold/client/ratelimit'
import { createTestCluster } from '@leasehold/client/testing'
import t from '#tap'
import { scratch, serving } from '../support/process.js'

t.setTimeout(300_000)

t.test('leases', async (t) => {
  const { url } = await serving(t, scratch(t))
  const stop = new AbortController()
  const { signal } = stop
  const client = createClient({ endpoints: [url], name: 'billing', holder: 'host-1', drift: 0.02, timeout: '20s' })
  const other = createClient({ endpoints: [url], name: 'other' })
  await client.ready()

  const options = { ttl: '1m', wait: 0, priority: 1, holder: 'host-1', lockDelay: '0ms', meta: 'm', signal } as const
  const lease = await client.acquire('a/b', options)
  t.match(lease, { name: 'a/b', holder: 'host-1', ttlMs: 60_000, meta: 'm', lost: null })
  t.type(lease.token, 'number')
  t.ok(lease.remainingMs() > 50_000)
  lease.assert()
  lease.assert('1s')
  await lease.ensure()
  await lease.ensure('50s', { signal })
  await lease.renew()
  t.equal(await lease.run(async (lost) => lost.aborted), false)
  lease.hold()[Symbol.dispose]()
  t.equal(lease.lostSignal().aborted, false)

  t.equal(await other.tryAcquire('a/b', { ttl: '10s' }), null)
  const refused = await other.acquire('a/b').catch((error) => error)
  t.ok(refused instanceof LeaseHeldError && refused instanceof LeaseholdError)
  t.match(refused, { code: 'LEASE_HELD', executed: 'yes', retryable: true, holder: 'host-1', meta: 'm' })
  t.ok(refused.remainingMs > 0)

  const seen = await client.get('a/b', { maxAge: '1s', maxStale: '1s' })
  t.match(seen, { name: 'a/b', token: lease.token, state: 'held', waiters: 0, ttlMs: 60_000, meta: 'm' })
  t.match(await client.list({ prefix: 'a/', limit: 10 }), { leases: [{ name: 'a/b' }], next: null })
  t.equal((await client.resume('a/b', lease.token)).token, lease.token)

  const missed = await lease.transfer('nobody').catch((error) => error)
  t.ok(missed instanceof NotTransferredError)
  const { kept } = missed
  const waits = other.acquire('a/b', { wait: '1m', holder: 'host-2' })
  while ((await client.get('a/b'))?.waiters !== 1) await new Promise((go) => setTimeout(go, 20))
  t.equal(await kept.handover({ drain: '1s', to: 'host-2' }), true)
  const taken = await waits
  t.equal(taken.holder, 'host-2')
  t.equal(await client.revoke('a/b'), taken.token)
  const lost = await taken.renew().catch((error) => error)
  t.ok(lost instanceof LeaseLostError)
  t.match(lost, { code: 'LEASE_LOST', reason: 'revoked', token: taken.token })
  t.equal(await client.revoke('a/b'), null)
  t.equal(await client.get('a/b'), null)

  stop.abort()
  const aborted = await client.acquire('f', { signal }).catch((error) => error)
  t.match(aborted, { code: 'ABORTED', executed: 'no' })
  await Promise.all([client.close(), other.close()])
})

t.test('withLease, lead, history and watch', async (t) => {
  const { url } = await serving(t, scratch(t))
  const client = createClient({ endpoints: [url] })
  t.equal(await client.withLease('c', { ttl: '10s' }, async (held) => held.name), 'c')
  let rounds = 0
  await client.lead('d', { ttl: '5s', min: '1s', onError: t.error }, async () => (++rounds < 3 ? 'again' : 'stop'))
  t.equal(rounds, 3)

  const events: string[] = []
  for await (const page of client.history({ prefix: 'c', limit: 1 }))
    events.push(...page.events.map(({ type }) => type))
  t.same(events, ['granted', 'released'])
  const changes = client.watch({ prefix: 'e' })
  const change = changes.next()
  await new Promise((go) => setTimeout(go, 200))
  const last = await client.acquire('e')
  const event = (await change).value as LeaseEvent
  t.match(event, { type: 'granted', name: 'e', token: last.token, cursor: changes.cursor })
  t.equal(await last.release(), true)
  t.equal(await last.release(), true)
  await client.close()
})

t.test('quotas', async (t) => {
  const { url } = await serving(t, scratch(t))
  const client = createClient({ endpoints: [url] })
  await client.setQuota('all', { bandwidths: [{ tokens: 100, perMs: 1_000, burst: 200 }] })
  await client.setQuota('api', { bandwidths: [{ tokens: 10, perMs: 60_000 }], parent: 'all', weight: 2 })
  await client.setQuota('each', { bandwidths: [{ tokens: 5, perMs: 60_000 }], perKey: true })
  t.match(await client.getQuota('api'), {
    name: 'api',
    version: 2,
    parent: 'all',
    weight: 2,
    available: 10,
    outstanding: 0,
  })
  t.equal((await client.listQuotas({ prefix: 'a', limit: 1 })).next, 'all')
  t.match(await client.admit('api', null, 4), { admitted: true, taken: 4, limit: 10, how: 'exact' })
  t.match(await client.admit('each', 'acme', 1), { admitted: true, remaining: 4 })
  t.match(
    await client.takeAll([
      { quota: 'api', cost: 2 },
      { quota: 'each', key: 'acme' },
    ]),
    { admitted: true },
  )
  const denied = await client.admit('api', null, 9)
  t.match(denied, { admitted: false, limit: 10 })
  t.ok(!denied.admitted && denied.retryAfterMs > 0)
  t.match(rateLimitHeaders('api', denied), { ratelimit: /^"api";r=\d+;t=\d+$/, 'retry-after': /^[1-9]\d*$/ })

  const quota = client.quota('api')
  t.equal(client.quota('api'), quota)
  t.match(quota.tryTake(), { ok: false, reason: 'cold', retryAfterMs: Number })
  t.match(await quota.take(2, { timeout: '5s' }), { taken: 2, how: 'exact' })
  quota.giveBack(1)
  t.type(quota.peek(), 'number')
  t.match(quota.counts, { shadow: 0, unavailable: 0 })
  const late = await quota.take(10, { timeout: 100 }).catch((error) => error)
  t.equal(late.code, 'QUOTA_EXCEEDED')
  await quota.close()
  t.match(await client.topKeys('each', 5), { keys: [{ key: 'acme' }], totalPerS: Number })
  t.type(rateLimitHook(client, 'api', { cost: 1, wait: '100ms' }), 'function')
  const key = (request: { headers: Record<string, unknown> }) => String(request.headers['x-customer'])
  t.type(rateLimitMiddleware(client, 'each', { key, skip: () => false, whenUnavailable: 'allow' }), 'function')
  await client.deleteQuota('api')
  await client.close()
})

t.test('fences and the in-memory test cluster', async (t) => {
  const fence = createFence(memoryFenceStore())
  await fence.check('ledger', 5)
  await t.rejects(fence.check('ledger', 4), FencedError)
  t.type(fenceHook(fence, { resource: () => 'ledger' }), 'function')
  t.type(levelFenceStore, 'function')
  const sql = sqlFence({ table: 'ledger', key: ['id'] })
  for (const write of ['update', 'upsert', 'remove'] as const) t.type(sql[write], 'function')

  await using cluster = await createTestCluster()
  const client = cluster.client()
  const acquiring = client.acquire('a', { ttl: '5s' })
  await cluster.advance(1_000)
  const lease = await acquiring
  await cluster.advance(10_000)
  t.equal(lease.remainingMs(), 0)
  t.equal(lease.lost, 'expired')
})
