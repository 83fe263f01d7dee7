/** Waiters whose key is revoked or whose role is removed leave their queues, and are never offered the lease. */
import t from 'tap'
import { AccessWorld, soon } from './fixture.js'

const HOLD = { holder: 'h', ttlMs: 600_000 }
const WAIT = { ...HOLD, waitMs: 600_000 }

t.test('revoking a key or right dequeues its waiters at once, over HTTP and sessions', async (t) => {
  const world = await AccessWorld.guarded(t)
  const endings: [name: string, end: (id: string) => Promise<unknown>, code: string][] = [
    ['revoked', (id) => world.must(`DELETE /v1/access/keys/${id}`), 'UNAUTHENTICATED'],
    ['narrowed', () => world.allow('narrowed', 'lease:hold=other'), 'FORBIDDEN'],
    ['deleted', () => world.must('DELETE /v1/access/roles/deleted'), 'FORBIDDEN'],
  ]
  for (const [name, end, code] of endings) {
    const { key, id } = await world.key(name, 'lease:hold')
    const route = `/v1/leases/${name}`
    await world.must(`PUT ${route}`, HOLD)
    const overHttp = async (headers = {}) => (await world.ask(key, `PUT ${route}`, WAIT, { headers })).body
    const overSession = world.client({ credential: key }).acquire(name, { wait: '10m' })
    const outcomes = Promise.all([
      overHttp(),
      overHttp({ 'idempotency-key': 'k' }),
      overSession.catch((error) => error),
    ])
    const waiters = async () => (await world.must(`GET ${route}`)).waiters
    await soon(async () => (await waiters()) === 3)
    await end(id)
    t.equal(await waiters(), 0, name)
    t.match(await outcomes, [{ code }, { code }, { code }], name)
  }
})

t.test('with a second key, a rotating client keeps its place, and the revoked key gets no offer', async (t) => {
  const world = await AccessWorld.guarded(t)
  const [old, next] = [await world.key('one', 'lease:hold'), await world.key('one')]
  const { token } = await world.must('PUT /v1/leases/a', HOLD)
  const queued = (count: number) => soon(async () => (await world.must('GET /v1/leases/a')).waiters === count)
  const stale = world.ask(old.key, 'PUT /v1/leases/a', WAIT)
  await queued(1)
  const rotating = world.client({ credentialFile: world.file('key', old.key) }).acquire('a', { wait: '10m' })
  await queued(2)
  world.file('key', next.key)
  await world.must(`DELETE /v1/access/keys/${old.id}`)
  t.equal((await world.cli(`lease release a --token ${token}`)).code, 0)
  t.match(await stale, { status: 401 })
  await t.resolves(rotating)
})
