import { OP, type PoolView, type PoolWorker, Sharder, WORKER as STATE, type WorkerState } from '@leasehold/protocol'
import type { Clock } from '@leasehold/server/ports'
import { decode, encode } from '@msgpack/msgpack'
import t from '#tap'
import { createApp, serve } from '../../../../support/member.js'
import { realClock } from '../../../../support/real.js'
import { FakeReplica } from '../support/fake-replica.js'
import { POOL, poolFixture, WORKER } from '../support/pool-fixture.js'
import { createApiClient, fetchDocument } from '../support/request.js'

const SPEC = {
  shardSize: 4,
  class: 'stateless',
  overlapMax: null,
  workersMax: 100,
  lookbackMs: 0,
  forgetMs: 60_000,
  settleMs: 5_000,
  replacementsMax: 2,
  workerBytesMax: 48,
}

/** A pool for the fake replica to return. */
const VIEW: PoolView = {
  name: 'ingest',
  epoch: 1,
  version: 9,
  spec: { ...SPEC, class: 'stateless', metaBytesMax: 0, sizedTenantsMax: 0 },
  cordoned: 0,
  sizedTenants: 0,
  largestShardSize: 4,
  up: 3,
  down: 1,
  waiting: 0,
  forgotten: 1,
  frozen: true,
  tenants: 0,
}
const worker = (id: string, state: WorkerState = STATE.up): PoolWorker => ({
  id,
  zone: 'a',
  weight: 1,
  state,
  place: -1,
  sinceMs: 0,
  weightBefore: 0,
})

t.test('a pool can be set, read, listed and deleted', async (t) => {
  const { api } = await poolFixture(t)
  const created = await api('PUT', '/v1/pools/jobs%2Fingest', {})
  t.match(created.body, { name: 'jobs/ingest', version: Number, ...SPEC, replayed: false }, 'all fields have defaults')
  const { version } = created.body
  t.equal(created.headers.get('etag'), `"${version}"`)
  const fullSpec = { ...SPEC, shardSize: 3, workersMax: 50, lookbackMs: 60_000, forgetMs: 0, settleMs: 0 }
  const changed = await api('PUT', '/v1/pools/jobs%2Fingest', fullSpec, { 'idempotency-key': 'k' })
  t.match(changed.body, { ...fullSpec, replayed: false }, 'every field is stored')
  const again = await api('PUT', '/v1/pools/jobs%2Fingest', fullSpec, { 'idempotency-key': 'k' })
  t.same(again.body, { ...changed.body, replayed: true })

  const read = await api('GET', '/v1/pools/jobs%2Fingest')
  const noWorkers = { up: 0, down: 0, waiting: 0, forgotten: 0 }
  t.match(read.body, { name: 'jobs/ingest', epoch: Number, version: changed.body.version, ...fullSpec })
  t.match(read.body, { workers: noWorkers, frozen: false, tenants: null })
  t.match(read.body.warnings, [{ kind: 'short', detail: 'a tenant should have 3 workers, and there are 0' }])
  t.equal(read.headers.get('etag'), `"${changed.body.version}"`)
  await api('PUT', '/v1/pools/jobs%2Fother', {})
  await api('PUT', '/v1/pools/zebra', { class: 'isolated' })
  const names = (body: object) => (body as { pools: { name: string }[] }).pools.map(({ name }) => name)
  const page = await api('GET', '/v1/pools?prefix=jobs%2F&limit=1')
  t.same([names(page.body), page.body.next], [['jobs/ingest'], 'jobs/ingest'])
  const rest = await api('GET', '/v1/pools?prefix=jobs%2F&limit=1&after=jobs%2Fingest')
  t.same([names(rest.body), rest.body.next], [['jobs/other'], null])

  const late = await api('DELETE', '/v1/pools/jobs%2Fingest', undefined, { 'if-match': `"${version}"` })
  t.match(late, { status: 412, body: { code: 'VERSION_CHANGED' } })
  t.match(await api('DELETE', '/v1/pools/jobs%2Fingest'), { status: 200, body: { deleted: true, replayed: false } })
  for (const path of ['', '/map', '/workers', '/shards', '/shards/t', '/explain/t', '/blast-radius?zone=a'])
    t.match(await api('GET', `/v1/pools/jobs%2Fingest${path}`), { status: 404, body: { code: 'POOL_NOT_FOUND' } }, path)
  t.match(await api('DELETE', '/v1/pools/jobs%2Fingest'), { status: 404, body: { code: 'POOL_NOT_FOUND' } })
  const existing = await api('PUT', '/v1/pools/zebra', {}, { 'if-none-match': '*' })
  t.match(existing, { status: 412, body: { code: 'VERSION_CHANGED' } })
})

t.test('a worker joins, checks in and leaves; a second process with its ID is rejected', async (t) => {
  const { api } = await poolFixture(t)
  const url = '/v1/pools/ingest/workers/w1'
  t.match(await api('PUT', url), { status: 404, body: { code: 'POOL_NOT_FOUND' } })
  await api('PUT', '/v1/pools/ingest', POOL)
  const joined = await api('PUT', url, undefined, { 'leasehold-client': 'host-1' })
  const { token } = joined.body
  const granted = { pool: 'ingest', worker: 'w1', token, ttlMs: 15_000, remainingMs: 15_000, replayed: false }
  t.same([joined.status, joined.body], [200, granted])
  const second = await api('PUT', url, WORKER)
  t.match(second, {
    status: 409,
    body: { code: 'LEASE_HELD', holder: 'host-1', detail: /^worker w1 is held by host-1/ },
  })
  t.match(await api('PUT', url, { token }), { status: 200, body: { token } }, 'check-in with the fencing token')
  const same = { token, zone: 'default', weight: 1, ttlMs: 15_000 }
  t.match(await api('PUT', url, same), { status: 200, body: { token } }, 'check-in with unchanged settings')
  const heavier = await api('PUT', url, { token, weight: 2 })
  t.match(heavier, { status: 409, body: { code: 'POOL_CONFLICT', detail: /joined with weight 1, not 2/ } })
  const { workers } = (await api('GET', '/v1/pools/ingest/workers')).body
  t.match(workers, [{ id: 'w1', zone: 'default', weight: 1, state: 'up', token, principal: 'host-1', ttlMs: 15_000 }])

  const wrongToken = await api('DELETE', `${url}?token=999999`)
  t.match(wrongToken, { status: 410, body: { code: 'LEASE_LOST', token: 999_999 } })
  t.match(await api('DELETE', `${url}?token=${token}`), { status: 200, body: { left: true } })
  const late = await api('PUT', url, { token })
  t.match(late, { status: 410, body: { code: 'LEASE_LOST', token, detail: /Join again, without a token/ } })
  await api('PUT', '/v1/pools/ingest/workers/w2', WORKER)
  t.match(
    await api('DELETE', '/v1/pools/ingest/workers/w2'),
    { status: 200, body: { left: true } },
    'removal without a token',
  )
})

t.test('a shard matches what a client computes from the map', async (t) => {
  const { api, createPool } = await poolFixture(t)
  await createPool('ingest', 9, {}, ['a', 'b', 'c'])
  const { version, workers, policy } = (await api('GET', '/v1/pools/ingest/map')).body as unknown as {
    version: number
    workers: { id: string; zone: string; weight: number; state: string }[]
    policy: { shardSize: number; replacementsMax: number }
  }
  t.match(policy, { ...SPEC, ...POOL })
  const cards = workers.map((worker) => ({ ...worker, state: STATE[worker.state as 'up'] }))
  const sharder = new Sharder(cards, policy.shardSize, policy.replacementsMax)
  for (const tenant of ['tenant-42', 'a/b', 'ß %2F ?#', '👩‍🚀', ' ', '\u0000', 'a'.repeat(255)]) {
    const ids = sharder.shardOf(tenant).members.map((at) => cards[at]!.id)
    const { body } = await api('GET', `/v1/pools/ingest/shards/${encodeURIComponent(tenant)}`)
    t.same(body, { tenant, workers: ids, version, flags: [], down: [], cordoned: [], meta: ids.map(() => null) })
    const why = await api('GET', `/v1/pools/ingest/explain/${encodeURIComponent(tenant)}`)
    t.match(why.body, { tenant, workers: ids, zones: { length: 3 }, deal: { length: 6 } })
  }
  const kept = await api('PUT', '/v1/pools/ingest/shards/t')
  t.match(kept, { status: 409, body: { code: 'POOL_CONFLICT', detail: /computed from the map/ } })
  t.match(await api('GET', '/v1/pools/ingest/shards'), { status: 404, body: { code: 'SHARD_NOT_FOUND' } })
})

t.test('the map has everything that lookback needs', async (t) => {
  const { served, api, createPool } = await poolFixture(t)
  const spec = { lookbackMs: 3_600_000, sizedTenantsMax: 2, metaBytesMax: 8 }
  await createPool('p', 6, spec, ['a', 'b'])
  await api('PUT', '/v1/pools/p/workers/w0', { ...WORKER, zone: 'a', weight: 3, meta: 'm', takeover: true })
  await api('DELETE', '/v1/pools/p/workers/w1')
  await api('PUT', '/v1/pools/p/workers/w2/cordon')
  for (const tenant of ['kept', 'removed']) await api('PUT', `/v1/pools/p/sizes/${tenant}`, { size: 5 })
  await api('DELETE', '/v1/pools/p/sizes/removed')
  await api('PUT', '/v1/pools/p', { ...POOL, ...spec, shardSize: 2 })
  const { body } = await api('GET', '/v1/pools/p/map')
  const { workers, history, sizes } = served.replica.state.poolMap('p')!
  t.match(body, {
    clusterId: 'c0ffee',
    workers: { 0: { weight: 3, weightBefore: 1, meta: 'm' }, 1: { cordoned: true, state: 'down' } },
    history: { shardSize: { value: 4 }, departures: [{ id: 'w1' }] },
  })
  t.hasStrict(
    body.workers,
    workers.map(({ state, place, ...rest }) => rest),
  )
  t.same(body.sizes, [{ tenant: 'kept', size: 5 }])
  t.same(body.history, { ...history, sizes: [{ tenant: 'removed', ...sizes!.get('removed')!.earlier }] })
})

t.test("the map's ETag changes with everything but cluster time", async (t) => {
  const { served, api, createPool } = await poolFixture(t)
  const get = (tags = '""') => served.app.inject({ url: '/v1/pools/p/map', headers: { 'if-none-match': tags } })
  const etags: string[] = []
  const assertChanged = async (what: string) => {
    const { statusCode, headers } = await get(etags.join(', '))
    t.equal(statusCode, 200, what)
    etags.push(headers.etag as string)
  }
  await createPool('p', 0)
  await assertChanged('created')
  await api('DELETE', '/v1/pools/p')
  t.equal((await get('*')).statusCode, 404)
  await createPool('p', 0)
  await assertChanged('created again')
  const { token } = (await api('PUT', '/v1/pools/p/workers/w', WORKER)).body
  await assertChanged('joined')
  await api('PUT', '/v1/pools/p/workers/w', { token })
  const etag = etags.at(-1)!
  for (const tags of [etag, etag.slice(2), `"other", ${etag}`, '*']) {
    const { statusCode, headers, body } = await get(tags)
    t.same([statusCode, headers.etag, body], [304, etag, ''], tags)
  }
  await api('DELETE', `/v1/pools/p/workers/w?token=${token}&keepPlace=true`)
  await assertChanged('down')
  await api('PUT', '/v1/pools/p/workers/w/cordon')
  await assertChanged('cordoned')
  const restored = { ...served.replica.status, clusterId: 'restored' }
  t.intercept(served.replica, 'status', { value: restored })
  t.intercept(served.replica, 'clusterId', { value: restored.clusterId })
  await assertChanged('the same state in another cluster')
  const elsewhere = await api('GET', '/v1/pools/p/map', undefined, { 'leasehold-cluster-id': 'c0ffee' })
  t.equal(elsewhere.body.code, 'WRONG_CLUSTER')
})

t.test('shards of an isolated pool are assigned until it is full, listed and freed', async (t) => {
  const { api, createPool } = await poolFixture(t)
  await createPool('state', 6, { class: 'isolated' })
  const url = '/v1/pools/state/shards'
  t.match(await api('GET', `${url}/t0`), { status: 404, body: { code: 'SHARD_NOT_FOUND' } })
  const first = await api('PUT', `${url}/t0`, {})
  t.match(first, { status: 200, body: { tenant: 't0', workers: { length: 4 }, flags: [] } })
  t.same((await api('PUT', `${url}/t0`)).body, first.body, 'an assigned shard is kept')
  t.match((await api('GET', `${url}/t0`)).body, first.body)
  t.match((await api('GET', '/v1/pools/state/explain/t0')).body, { ...first.body, zones: [], deal: [] })
  let tenants = 1
  while ((await api('PUT', `${url}/t${tenants}`)).status === 200) tenants++
  const full = await api('PUT', `${url}/t${tenants}`)
  t.match(full, { status: 409, body: { code: 'POOL_FULL', detail: /share at most 2/ } })
  t.match((await api('GET', '/v1/pools/state')).body, { tenants })
  const page = await api('GET', `${url}?limit=1`)
  t.match(page.body, { shards: [first.body], next: 't0' })
  t.match((await api('GET', `${url}?after=t0`)).body, { shards: { length: tenants - 1 }, next: null })

  const resized = await api('PUT', '/v1/pools/state', { ...POOL, class: 'isolated', shardSize: 3 })
  t.match(resized, { status: 409, body: { code: 'POOL_CONFLICT', detail: /have shards of 4: free them first/ } })
  const blast = await api('GET', `/v1/pools/state/blast-radius?tenant=t0`)
  t.match(blast.body, { tenants: { sample: tenants - 1, none: 0, all: 0 }, overlap: Array(5).fill({ formula: null }) })
  const shards = (await api('GET', url)).body.shards as { tenant: string; workers: string[] }[]
  const lost = first.body.workers as string[]
  const expected = shards.map(({ tenant, workers }) => {
    const left = workers.filter((id) => !lost.includes(id)).length
    return { tenant, lost: 4 - left, left }
  })
  const { affected } = (await api('GET', `/v1/pools/state/blast-radius?workers=${lost}`)).body
  t.same(
    affected,
    expected.toSorted((a, b) => a.left - b.left),
  )
  const rest = await api('GET', `/v1/pools/state/blast-radius?workers=${lost}&offset=2`)
  t.same(rest.body.affected, (affected as unknown[]).slice(2), 'offset skips the first tenants')
  await api('DELETE', `/v1/pools/state/workers/${(first.body.workers as string[])[0]}`)
  t.match(
    (await api('GET', `${url}/t0`)).body,
    { workers: { length: 3 }, flags: ['vacant'] },
    'a worker that left is not listed',
  )
  t.match((await api('GET', '/v1/pools/state')).body.warnings, [{ kind: 'vacant' }])
  t.same((await api('DELETE', `${url}/t0`)).body, { freed: true })
  t.same((await api('DELETE', `${url}/t0`)).body, { freed: false })
})

t.test('the sampled blast radius of workers, a zone or a tenant agrees with the formula', async (t) => {
  const { api, createPool } = await poolFixture(t)
  await createPool('ingest', 12, {}, ['a', 'b', 'c'])
  const blast = async (query: string) =>
    (await api('GET', `/v1/pools/ingest/blast-radius?${query}`)).body as unknown as {
      lost: string[]
      tenants: { sample: number; none: number; one: number; some: number; all: number }
      loss: { workers: number; sample: number; formula: number }[]
    }
  const zone = await blast('zone=a&sample=300')
  t.same(zone.lost, ['w0', 'w3', 'w6', 'w9'])
  t.match(zone.tenants, { sample: 300, none: 0, all: 0 }, 'every shard spans several zones')
  t.equal(zone.tenants.one + zone.tenants.some, 300)
  t.same((await blast('workers=w1,w2&zone=a&sample=1')).lost, ['w0', 'w1', 'w2', 'w3', 'w6', 'w9'])
  const tenant = await blast('tenant=tenant-1')
  const reach = (await api('GET', '/v1/pools/ingest/shards/tenant-1?size=6')).body.workers as string[]
  t.same(tenant.lost, reach.toSorted(), 'its shard and its spares')
  t.equal(tenant.tenants.sample, 1_999, 'it is not its own victim')
  for (const { sample, formula, workers } of tenant.loss)
    t.ok(Math.abs(sample - formula) < 0.05, `${workers} lost: ${sample}, by the formula ${formula}`)
})

t.test('a blast radius with down=true omits cordoned workers, and explain uses stored sizes', async (t) => {
  const { api, createPool } = await poolFixture(t)
  const url = '/v1/pools/ingest'
  await createPool('ingest', 12, { sizedTenantsMax: 1 })
  const { token } = (await api('PUT', `${url}/workers/w1`, { takeover: true })).body
  await api('DELETE', `${url}/workers/w1?token=${token}&keepPlace=true`)
  await api('PUT', `${url}/workers/w2/cordon`)
  t.match((await api('GET', `${url}/blast-radius?down=true&sample=1`)).body, { affected: null })
  t.same((await api('GET', `${url}/blast-radius?down=true&workers=w3&sample=1`)).body.lost, ['w1', 'w3'])
  t.equal((await api('GET', `${url}/blast-radius?down=false`)).status, 400)
  t.match((await api('GET', `${url}/explain?tenant=..`)).body, { tenant: '..', workers: { length: 4 } })
  await api('PUT', `${url}/sizes/big`, { size: 7 })
  const { workers, deal } = (await api('GET', `${url}/explain?tenant=big`)).body
  const members = (deal as { worker: string; as: string }[]).flatMap(({ worker, as }) =>
    as === 'member' ? worker : [],
  )
  t.same([members.length, members], [7, workers])
  t.match((await api('GET', `${url}/blast-radius?tenant=big&sample=1`)).body, { lost: { length: 9 } })
})

t.test('the blast radius computation yields the event loop', async (t) => {
  const replica = new FakeReplica()
  const workers = [worker('w0'), worker('w1')]
  replica.state.pool = () => VIEW
  replica.state.poolMap = (name) => ({ name, epoch: 1, version: 9, spec: VIEW.spec, clusterMs: 5, workers })
  let yields = 0
  let nowMs = 0
  const clock: Clock = {
    ...realClock,
    monotonicMs: () => ++nowMs,
    soon(task) {
      yields++
      realClock.soon(task)
    },
  }
  const { app } = await createApp({ replica, clock })
  t.teardown(() => app.close())
  const { body } = await app.inject('/v1/pools/ingest/blast-radius?workers=w0,w0&sample=60')
  t.match(JSON.parse(body), { lost: ['w0'], tenants: { sample: 60, one: 60 } })
  t.ok(yields >= 20, `each tenant takes a millisecond here: ${yields} yields`)
})

t.test('a shard lists its workers that are down', async (t) => {
  const replica = new FakeReplica()
  const served = await serve({ replica })
  t.teardown(() => served.close())
  const api = await createApiClient(t, served)
  const { state } = replica
  const states = [STATE.up, STATE.down, STATE.up, STATE.forgotten, STATE.up]
  const workers = states.map((one, i) => worker(`w${i}`, one))
  state.pool = () => VIEW
  state.poolMap = (name) => ({ name, epoch: 1, version: 9, spec: VIEW.spec, clusterMs: 5, workers })
  const { body } = await api('GET', '/v1/pools/ingest/shards/t')
  t.same([new Set(body.workers as string[]), body.down], [new Set(['w0', 'w1', 'w2', 'w4']), ['w1']])
  const { deal } = (await api('GET', '/v1/pools/ingest/explain/t')).body as { deal: { worker: string; as: string }[] }
  t.equal(deal.find(({ worker }) => worker === 'w3')?.as, 'forgotten')
  t.match((await api('GET', '/v1/pools/ingest')).body.warnings, [
    { kind: 'frozen', detail: /^1 of 4 workers are down/ },
  ])
})

t.test('a pool warns about workers without a slot, and about disposals that leave tenants no worker', async (t) => {
  const { api, createPool, served } = await poolFixture(t)
  const warnings = async () => (await api('GET', '/v1/pools/web')).body.warnings as { kind: string; detail: string }[]
  await createPool('web', 10, { shardSize: 1, replacementsMax: 0, workersMax: 10 })
  const { token } = served.replica.state.poolWorker('web', 'w0')!
  await new Promise((reply) => {
    const disposal = { op: OP.workerLeave, principal: 'p', name: 'web', worker: 'w0', token, disposed: true } as const
    served.replica.submit(disposal, { reply, flush: () => {} }, 1, 1, Number.POSITIVE_INFINITY)
  })
  await api('PUT', '/v1/pools/web/workers/new', WORKER)
  const [, full, disposed] = await warnings()
  t.strictSame([full!.kind, disposed!.kind], ['full', 'disposed'])
  t.match(full!.detail, /^one new worker has no tenants, because workersMax is 10 and lost workers hold 1 of/)
  t.match(disposed!.detail, /^one worker was disposed of without leave\(\).*call leave\(\) on planned exits/)
  await api('DELETE', '/v1/pools/web/workers/w0')
  t.strictSame(await warnings(), [])
})

t.test('pool routes accept and return MessagePack, and every change is in the history', async (t) => {
  const { served, api } = await poolFixture(t)
  const type = 'application/msgpack'
  const headers = { 'content-type': type, accept: type }
  const send = async (url: string, body: unknown) => {
    const answer = await served.app.inject({ method: 'PUT', url, headers, payload: Buffer.from(encode(body)) })
    return { status: answer.statusCode, type: answer.headers['content-type'], body: decode(answer.rawPayload) }
  }
  t.match(await send('/v1/pools/a', { ...POOL, class: 'isolated', shardSize: 1 }), {
    status: 200,
    type,
    body: { name: 'a' },
  })
  t.match(await send('/v1/pools/a/workers/w', WORKER), { status: 200, type, body: { worker: 'w' } })
  t.match(await send('/v1/pools/a/shards/t', {}), { status: 200, type, body: { workers: ['w'] } })
  await api('DELETE', '/v1/pools/a/shards/t')
  await api('DELETE', '/v1/pools/a/workers/w')
  await api('DELETE', '/v1/pools/a')
  const { events } = (await api('GET', '/v1/history')).body as { events: { type: string; holder: string }[] }
  t.same(
    events.map(({ type, holder }) => `${type} ${holder}`),
    ['poolSet ', 'workerJoined w', 'shardAssigned t', 'shardFreed t', 'workerLeft w', 'poolDeleted '],
  )
})

t.test('the OpenAPI document lists all pool routes', async (t) => {
  const { served } = await poolFixture(t)
  const paths = Object.entries((await fetchDocument(served)).paths).filter(([path]) => path.startsWith('/v1/pools'))
  t.same(Object.fromEntries(paths.map(([path, operations]) => [path, Object.keys(operations).sort().join()])), {
    '/v1/pools/{name}': 'delete,get,patch,put',
    '/v1/pools': 'get',
    '/v1/pools/{name}/map': 'get',
    '/v1/pools/{name}/workers/{worker}': 'delete,put',
    '/v1/pools/{name}/workers/{worker}/cordon': 'delete,put',
    '/v1/pools/{name}/workers': 'get',
    '/v1/pools/{name}/sizes/{tenant}': 'delete,put',
    '/v1/pools/{name}/sizes': 'get',
    '/v1/pools/{name}/shards/{tenant}': 'delete,get,put',
    '/v1/pools/{name}/shards': 'get',
    '/v1/pools/{name}/explain/{tenant}': 'get',
    '/v1/pools/{name}/explain': 'get',
    '/v1/pools/{name}/blast-radius': 'get',
  })
})
