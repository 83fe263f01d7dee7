/** The HTTP routes for one key of a per-key quota. */
import { ERRORS, LIMITS, OK, OP } from '@leasehold/protocol'
import t from '#tap'
import { exchange, request } from '../../../../support/raw-http.js'
import { QUOTA_URL, quotaFixture } from '../support/quota-fixture.js'

const KEY = `${QUOTA_URL}/keys/a%2Fb%20%C3%A9`

t.test("a key's remaining tokens can be read, even if it is exhausted", async (t) => {
  const { replica, quotaService, api } = await quotaFixture(t)
  quotaService.decide = () => ({ code: 0, fields: [0, 150, 200, 500, 'key', 10] })
  t.same((await api('GET', KEY)).body, {
    key: 'a/b é',
    remaining: 150,
    limit: 200,
    resetMs: 500,
    plan: null,
  })
  t.equal(replica.barriers, 1, 'a read barrier makes the assigned plan visible')
  t.match(quotaService.takes[0]!.request, { mode: 2, items: [{ quota: 'api/search', cost: 1, key: 'a/b é' }] })
  quotaService.decide = () => ({ code: ERRORS.QUOTA_EXCEEDED.wire, fields: ['used up', 80, 0, 200, 2_000, 'q'] })
  t.match(await api('GET', KEY), { status: 200, body: { key: 'a/b é', remaining: 0, limit: 200, resetMs: 2_000 } })
  await api('GET', `${KEY}?plan=pro`)
  await api('POST', `${QUOTA_URL}/take`, { key: 'k', plan: 'pro' })
  await api('POST', '/v1/quotas/take', { items: [{ quota: 'q', key: 'k', plan: 'pro' }] })
  t.same(
    quotaService.takes.slice(-3).map(({ request }) => request.items[0]!.plan),
    ['pro', 'pro', 'pro'],
  )
  quotaService.decide = () => ({ code: ERRORS.NO_QUORUM.wire, fields: ['no leader', 50] })
  t.match(await api('GET', KEY), { status: 503, body: { code: 'NO_QUORUM', retryAfterMs: 50 } })
})

t.test('reset and settle reach the quota service with an idempotency ID', async (t) => {
  const { quotaService, api } = await quotaFixture(t)
  const changed = { key: 'a/b é', remaining: 150, limit: 200, resetMs: 500, replayed: false }
  const names = { 'idempotency-key': 'job-7', 'leasehold-client': 'gateway' }
  t.match(await api('POST', `${KEY}/reset`, undefined, names), { status: 200, body: changed })
  t.same(quotaService.changes[0], { quota: 'api/search', key: 'a/b é', tokens: null, request: 'gateway!job-7' })
  const settle = { key: 'k', reserved: 4_000, actual: 1_234 }
  t.match(await api('POST', `${QUOTA_URL}/settle`, settle), { status: 200, body: { ...changed, key: 'k' } })
  await api('POST', `${QUOTA_URL}/settle`, { key: 'k', reserved: 0, actual: 5 })
  t.match(quotaService.changes.slice(1), [
    { quota: 'api/search', key: 'k', tokens: -2_766 },
    { key: 'k', tokens: 5 },
  ])
  t.not(
    quotaService.changes[1]!.request,
    quotaService.changes[2]!.request,
    'each request without an Idempotency-Key gets a new ID',
  )
  quotaService.respondToChange = () => ({ code: ERRORS.OUTCOME_UNKNOWN.wire, fields: ['repeat it', 50] })
  t.match(await api('POST', `${KEY}/reset`), { status: 504, body: { code: 'OUTCOME_UNKNOWN' } })
})

t.test('a pause needs a positive duration, and a take that it rejects names the reason', async (t) => {
  const { replica, quotaService, api } = await quotaFixture(t)
  for (const body of [{}, { durationMs: 0 }, { durationMs: LIMITS.suspensionMsMax + 1 }])
    for (const path of ['pause', 'blocks/k']) t.equal((await api('PUT', `${QUOTA_URL}/${path}`, body)).status, 400)
  t.same(replica.submitted, [])
  const fields = ['paused', 30_000, 0, 200, 30_000, 'api/search', 2_000, 'paused', 0]
  quotaService.decide = () => ({ code: ERRORS.QUOTA_EXCEEDED.wire, fields })
  const { status, headers, body } = await api('POST', `${QUOTA_URL}/take`)
  t.match([status, headers.get('retry-after'), body], [429, '30', { reason: 'paused', retryAfterMs: 30_000 }])
})

t.test('a plan can be assigned to a key and removed', async (t) => {
  const { replica, api } = await quotaFixture(t)
  replica.respond = () => ({ code: OK, fields: [3, false] })
  const given = { key: 'a/b é', plan: 'pro', replayed: false }
  t.match(await api('PUT', KEY, { plan: 'pro' }, { 'idempotency-key': 'k1' }), { status: 200, body: given })
  t.match(replica.submitted[0]!.command, {
    op: OP.keyPlanSet,
    name: 'api/search',
    key: 'a/b é',
    plan: 'pro',
    request: { key: 'k1' },
  })
  t.match(await api('DELETE', KEY), { status: 200, body: { ...given, plan: null } })
  replica.respond = () => ({ code: ERRORS.QUOTA_CONFLICT.wire, fields: ['q has no plan gold', 0] })
  t.match(await api('PUT', KEY, { plan: 'gold' }), { status: 409, body: { code: 'QUOTA_CONFLICT' } })
  t.equal((await api('PUT', KEY, {})).status, 400)
  t.equal((await api('PUT', KEY, { plan: 'a b' })).status, 400)
})

t.test('an invalid key or cost is rejected and changes nothing', async (t) => {
  const { served, quotaService } = await quotaFixture(t)
  const bodies = ['{}', '{"key":"k","reserved":1}', '{"key":"k","reserved":-1,"actual":1}']
  const more = ['{"key":"","reserved":1,"actual":1}', '{"key":"k","reserved":1,"actual":1.5}', '[]']
  for (const body of [...bodies, ...more])
    t.equal((await exchange(served.port, request('POST', `${QUOTA_URL}/settle`, body))).status, 400, body)
  t.equal((await exchange(served.port, request('POST', `${QUOTA_URL}/keys/${'k'.repeat(256)}/reset`))).status, 413)
  t.equal((await exchange(served.port, request('GET', `${QUOTA_URL}/keys/`))).status, 400)
  t.same([quotaService.changes, quotaService.takes], [[], []])
})
