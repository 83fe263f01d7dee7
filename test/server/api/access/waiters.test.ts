/** Waiters whose key is revoked or whose role is removed leave their queues, and are never offered the lease. */
import t from '#tap'
import { AccessFixture, eventually } from './fixture.js'

const HOLD = { holder: 'h', ttlMs: 600_000 }
const WAIT = { ...HOLD, waitMs: 600_000 }

t.test('revoking a key or right dequeues its waiters at once, over HTTP and sessions', async (t) => {
  const fixture = await AccessFixture.withAuth(t)
  const revocations: [name: string, end: (id: string) => Promise<unknown>, code: string][] = [
    ['revoked', (id) => fixture.asAdmin(`DELETE /v1/access/keys/${id}`), 'UNAUTHENTICATED'],
    ['narrowed', () => fixture.allow('narrowed', 'lease:hold=other'), 'FORBIDDEN'],
    ['deleted', () => fixture.asAdmin('DELETE /v1/access/roles/deleted'), 'FORBIDDEN'],
  ]
  for (const [name, end, code] of revocations) {
    const { key, id } = await fixture.key(name, 'lease:hold')
    const route = `/v1/leases/${name}`
    await fixture.asAdmin(`PUT ${route}`, HOLD)
    const overHttp = async (headers = {}) => (await fixture.request(key, `PUT ${route}`, WAIT, { headers })).body
    const overSession = fixture.client({ credential: key }).acquire(name, { wait: '10m' })
    const outcomes = Promise.all([
      overHttp(),
      overHttp({ 'idempotency-key': 'k' }),
      overSession.catch((error) => error),
    ])
    const waiters = async () => (await fixture.asAdmin(`GET ${route}`)).waiters
    await eventually(async () => (await waiters()) === 3)
    await end(id)
    t.equal(await waiters(), 0, name)
    t.match(await outcomes, [{ code }, { code }, { code }], name)
  }
})

t.test('with a second key, a rotating client keeps its place, and the revoked key gets no offer', async (t) => {
  const fixture = await AccessFixture.withAuth(t)
  const [old, next] = [await fixture.key('one', 'lease:hold'), await fixture.key('one')]
  const { token } = await fixture.asAdmin('PUT /v1/leases/a', HOLD)
  const queued = (count: number) =>
    eventually(async () => (await fixture.asAdmin('GET /v1/leases/a')).waiters === count)
  const stale = fixture.request(old.key, 'PUT /v1/leases/a', WAIT)
  await queued(1)
  const rotating = fixture.client({ credentialFile: fixture.file('key', old.key) }).acquire('a', { wait: '10m' })
  await queued(2)
  fixture.file('key', next.key)
  await fixture.asAdmin(`DELETE /v1/access/keys/${old.id}`)
  t.equal((await fixture.cli(`lease release a --token ${token}`)).code, 0)
  t.match(await stale, { status: 401 })
  await t.resolves(rotating)
})

t.test("removing a right ends a session's waiting takes, for that quota only", async (t) => {
  const fixture = await AccessFixture.withAuth(t)
  const { key } = await fixture.key('taker', 'quota:take')
  const client = fixture.client({ credential: key })
  const spec = { perKey: true, bandwidths: [{ tokens: 1, perMs: 600_000 }] }
  for (const name of ['lost', 'kept']) {
    await fixture.asAdmin(`PUT /v1/quotas/${name}`, spec)
    await client.admit(name, 'k')
  }
  const [lost, kept] = ['lost', 'kept'].map((name) => client.quota(name).take(1, { key: 'k', timeout: '1h' }))
  const rejected = t.rejects(lost!, { code: 'FORBIDDEN' })
  // The retry time of a peek counts the tokens that are owed to waiters.
  const peek = () => fixture.request(fixture.admin, 'POST /v1/quotas/lost/take', { key: 'k', peek: true })
  await eventually(async () => (await peek()).body.retryAfterMs > 900_000)
  await fixture.allow('taker', 'quota:take=kept')
  await rejected
  await fixture.asAdmin('POST /v1/quotas/kept/keys/k/reset')
  await t.resolves(kept!)
})
