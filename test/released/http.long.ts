/** Backward compatibility of the HTTP API: the routes, fields and codes that a release documented. */

import t, { containing, type Test } from '#tap'
import { scratch, serving } from '../support/process.js'

t.setTimeout(300_000)

type Json = Record<string, unknown>

/** Returns a function that sends a request and checks the status and the given fields of the body. */
function createExpect(t: Test, url: string) {
  return async (status: number, request: string, body?: Json | null, fields?: Json, headers: Json = {}) => {
    const [method = '', path = ''] = request.split(' ')
    const sent = { ...(body && { 'content-type': 'application/json' }), ...headers } as Record<string, string>
    const response = await fetch(url + path, { method, headers: sent, ...(body && { body: JSON.stringify(body) }) })
    const text = await response.text()
    const json = (response.headers.get('content-type')?.includes('json') ? JSON.parse(text) : { text }) as Json
    t.equal(response.status, status, `${request}: ${response.status} ${text.slice(0, 200)}`)
    if (fields !== undefined) t.match(json, fields, request)
    return { json, headers: response.headers }
  }
}

t.test('leases', async (t) => {
  const { url } = await serving(t, scratch(t))
  const expect = createExpect(t, url)
  const acquireBody = { holder: 'host-1', ttlMs: 600_000, waitMs: 0, priority: 0, lockDelayMs: 0, meta: 'm' }
  const key = { 'idempotency-key': '5b2c', 'leasehold-client': 'billing' }
  const granted = { name: 'a/b', holder: 'host-1', token: 1, ttlMs: 600_000, remainingMs: Number }
  await expect(200, 'PUT /v1/leases/a%2Fb', acquireBody, { ...granted, replayed: false }, key)
  await expect(200, 'PUT /v1/leases/a%2Fb', acquireBody, { ...granted, replayed: true }, key)
  await expect(422, 'PUT /v1/leases/a%2Fb', { ...acquireBody, ttlMs: 1_000 }, { code: 'IDEMPOTENCY_MISMATCH' }, key)
  const refused = { code: 'LEASE_HELD', holder: 'host-1', remainingMs: Number, meta: 'm', retryable: true, status: 409 }
  await expect(409, 'PUT /v1/leases/a%2Fb', { holder: 'host-2' }, refused)
  await expect(200, 'POST /v1/leases/a%2Fb/renew', { token: 1 }, granted)
  const lease = { name: 'a/b', holder: 'host-1', token: 1, state: 'held', waiters: 0, meta: 'm' }
  await expect(200, 'GET /v1/leases/a%2Fb', null, lease)
  await expect(200, 'GET /v1/leases?prefix=a%2F&limit=10&after=a', null, { leases: [lease], next: null })
  await expect(404, 'GET /v1/leases/none', null, { code: 'LEASE_NOT_FOUND' })

  const waits = expect(202, 'PUT /v1/leases/a%2Fb', { ...acquireBody, holder: 'host-2', waitMs: 60_000 })
  const waiting = async () => ((await (await fetch(`${url}/v1/leases/a%2Fb`)).json()) as Json).waiters === 1
  while (!(await waiting())) await new Promise((go) => setTimeout(go, 20))
  await expect(409, 'POST /v1/leases/a%2Fb/transfer', { token: 1, to: 'host-3' }, { code: 'NO_SUCH_WAITER' })
  await expect(200, 'POST /v1/leases/a%2Fb/transfer', { token: 1, to: 'host-2' }, { released: true, offered: true })
  const { json: offer } = await waits
  t.match(offer, { offered: true, token: 2, claimWithinMs: 3_000, ttlMs: 600_000 })
  await expect(200, 'POST /v1/leases/a%2Fb/renew', { token: 2 }, { holder: 'host-2', token: 2 })
  await expect(
    410,
    'POST /v1/leases/a%2Fb/renew',
    { token: 1 },
    { code: 'LEASE_LOST', token: 1, reason: 'transferred' },
  )
  await expect(200, 'POST /v1/leases/a%2Fb/release', { token: 2 }, { released: true })
  await expect(200, 'PUT /v1/leases/c', acquireBody, { token: 3 })
  await expect(200, 'DELETE /v1/leases/c', null, { revoked: true, token: 3 })
})

t.test('history and watch', async (t) => {
  const { url } = await serving(t, scratch(t))
  const expect = createExpect(t, url)
  const key = { 'leasehold-client': 'billing' }
  await expect(200, 'PUT /v1/leases/a%2Fb', { holder: 'host-1' }, { token: 1 }, key)
  await expect(200, 'POST /v1/leases/a%2Fb/release', { token: 1 })
  const event = { seq: 1, type: 'granted', name: 'a/b', holder: 'host-1', token: 1, reason: null, cause: 'acquire' }
  const more = { principal: 'billing', at: String, clusterMs: Number, member: 'n1', term: Number, renewals: Number }
  const chained = { ...event, ...more, vacant: false, cursor: String, hash: String, previousHash: /^0{64}$/ }
  const { json: page } = await expect(200, 'GET /v1/leases/a%2Fb/history?limit=1', null, { events: [chained] })
  await expect(200, 'GET /v1/history?prefix=a&limit=100', null, { events: [event, { type: 'released' }], next: null })
  const stop = new AbortController()
  const watched = await fetch(`${url}/v1/watch?prefix=a%2F&after=${page.next}`, { signal: stop.signal })
  t.match(watched.headers.get('content-type'), /text\/event-stream/)
  let stream = ''
  for await (const chunk of watched.body!.pipeThrough(new TextDecoderStream())) {
    stream += chunk
    if (stream.includes('event: released')) break
  }
  t.match(stream, /id: \w+\.\d+\nevent: released\ndata: \{/)
  stop.abort()
  await expect(410, 'GET /v1/history?after=0000000000000000.1', null, { code: 'CURSOR_COMPACTED' })
})

t.test('quotas', async (t) => {
  const { url } = await serving(t, scratch(t))
  const expect = createExpect(t, url)
  const bandwidths = [{ tokens: 10, perMs: 60_000, burst: 20 }]
  const whole = { parent: null, weight: 1, guaranteedPercent: 0, borrow: true, initial: null, perKey: false }
  const spec = { bandwidths, ...whole, shadow: false, whenUnavailable: 'deny', keys: [] }
  await expect(200, 'PUT /v1/quotas/api%2Fs', spec, { name: 'api/s', version: Number, ...spec, replayed: false })
  await expect(200, 'GET /v1/quotas/api%2Fs', null, { version: Number, ...spec, available: 20, outstanding: 0 })
  await expect(200, 'GET /v1/quotas?prefix=api%2F&limit=100', null, { quotas: [{ name: 'api/s' }], next: null })
  const took = await expect(200, 'POST /v1/quotas/api%2Fs/take', { cost: 20, key: null, upTo: false, peek: false })
  t.match(took.json, { admitted: true, taken: 20, remaining: 0, limit: 20, resetMs: Number, how: 'exact' })
  t.match(took.headers.get('ratelimit'), /^"api\/s";r=0;t=\d+$/)
  t.equal(took.headers.get('ratelimit-policy'), '"api/s";q=20;w=120')
  const late = await expect(429, 'POST /v1/quotas/api%2Fs/take', {}, { code: 'QUOTA_EXCEEDED', retryAfterMs: Number })
  t.match(late.headers.get('retry-after'), /^\d+$/)
  await expect(400, 'POST /v1/quotas/api%2Fs/take', { cost: 21 }, { code: 'INVALID_ARGUMENT' })
  await expect(200, 'PUT /v1/quotas/each', { bandwidths, perKey: true }, { perKey: true })
  await expect(200, 'POST /v1/quotas/each/take', { key: 'acme' }, { admitted: true, remaining: 19 })
  await expect(200, 'POST /v1/quotas/take', { items: [{ quota: 'each', key: 'acme', cost: 2 }] }, { admitted: true })
  await expect(200, 'GET /v1/quotas/each/top?limit=20', null, { keys: Array, totalPerS: Number })
  await expect(200, 'DELETE /v1/quotas/each', null, { deleted: true, version: Number })
  await expect(404, 'GET /v1/quotas/each', null, { code: 'QUOTA_NOT_FOUND' })
})

t.test('cluster routes and rejected requests', async (t) => {
  const { url } = await serving(t, scratch(t))
  const expect = createExpect(t, url)
  const member = {
    id: 'n1',
    role: 'leader',
    url,
    peerUrl: String,
    voter: true,
    appliedIndex: Number,
    directoryId: String,
  }
  const cluster = { clusterId: String, leader: 'n1', term: Number, commitIndex: Number, clusterMs: Number }
  await expect(200, 'GET /v1/cluster', null, { ...cluster, members: [member], leases: 0, waiters: 0, version: String })
  await expect(409, 'DELETE /v1/cluster/members/n1', null, { code: 'MEMBERSHIP_CONFLICT' })
  await expect(200, 'GET /healthz')
  await expect(200, 'GET /readyz')
  await expect(200, 'GET /openapi.json', null, { openapi: /^3\.1/ })
  const { json: metrics } = await expect(200, 'GET /metrics')
  const names = ['requests_total', 'stage_seconds', 'flush_seconds', 'flush_commands', 'leases', 'waiters', 'sessions']
  for (const name of [...names, 'apply_lag', 'log_entries']) t.match(metrics.text, containing(`leasehold_${name}`))
  t.ok((await (await fetch(`${url}/v1/cluster/backup`)).arrayBuffer()).byteLength > 100)

  await expect(400, 'PUT /v1/leases/a', { holder: 'h', tll: 1 }, { code: 'INVALID_ARGUMENT' })
  await expect(405, 'PATCH /v1/leases/a', null, { code: 'METHOD_NOT_ALLOWED' })
  await expect(404, 'GET /v2', null, { code: 'ROUTE_NOT_FOUND' })
})
