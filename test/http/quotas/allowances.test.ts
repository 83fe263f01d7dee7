/** Allowances over HTTP, on three in-memory members whose clocks start on January 1, 2026, at 00:00 UTC. */

import t from '#tap'
import { startCluster } from '../../replica/support/cluster.js'
import { httpOf } from '../../support/member.js'
import { createChecker } from '../support/request.js'

type Method = 'GET' | 'PUT' | 'POST' | 'DELETE'

const MONTH_S = 31 * 86_400
const perMonth = (tokens: number) => ({ allowances: [{ tokens, per: 'month' }] })
const perMinute = (tokens: number) => ({ bandwidths: [{ tokens, perMs: 60_000, burst: tokens }] })

const cluster = await startCluster(3)
await cluster.serve()
const [follower, leader] = await Promise.all([httpOf(cluster.followers[0]), httpOf(cluster.leader)])
const checkResponse = createChecker((await cluster.until(leader!.inject('/openapi.json'))).json())
let quotas = 0

/** Creates a per-key quota. Every response is checked against the OpenAPI document. */
async function start(spec: object) {
  const name = `q${++quotas}`
  const open = async (method: Method, path: string, payload?: object, headers = {}, app = follower!) => {
    const url = path.startsWith('/v1') ? path : `/v1/quotas/${name}${path}`
    const response = await app.inject({ method, url, headers, ...(payload && { payload }) })
    const [status, body] = [response.statusCode, response.json()]
    const wrong = checkResponse(method, url, status, `${response.headers['content-type']}`.split(';')[0]!, body)
    if (wrong !== null) throw new Error(wrong)
    return { status, body, headers: response.headers }
  }
  const api = (...args: Parameters<typeof open>) => cluster.until(open(...args))
  const used = async (): Promise<number> => (await api('GET', '/keys')).body.usage[0]?.used ?? 0
  return { name, open, api, used, created: await api('PUT', '', { perKey: true, ...spec }) }
}

/** Stalls every disk, so that commands stay in the log. Returns a function that ends this. */
function stallDisks(): () => void {
  let resume = (): void => {}
  const resumed = new Promise<void>((resolve) => (resume = resolve))
  for (const { disk } of cluster.members) disk.before = () => resumed
  return resume
}

t.test('a write shows what is stored: kept allowances, and no stand-in for a rate', async (t) => {
  const spec = { ...perMonth(5), timeZone: 'Europe/Berlin', plans: { pro: { bandwidths: [], ...perMonth(9) } } }
  const { api, created } = await start(spec)
  const limitsIn = ({ body: { bandwidths, allowances, timeZone, plans } }: typeof created) =>
    JSON.parse(JSON.stringify({ bandwidths, allowances, timeZone, plans }))
  t.strictSame(limitsIn(created), { bandwidths: [], ...spec })
  const kept = await api('PUT', '', { perKey: true, ...perMinute(1), plans: { pro: perMinute(2) } })
  t.strictSame(limitsIn(kept), { ...spec, ...perMinute(1), plans: { pro: { ...perMinute(2), ...perMonth(9) } } })
  t.strictSame(limitsIn(await api('GET', '')), limitsIn(kept))
  const removed = await api('PUT', '', { perKey: true, ...perMinute(1), allowances: [], timeZone: 'UTC' })
  t.strictSame(limitsIn(removed), perMinute(1))
  for (const [invalid, detail] of [
    [{}, /bandwidths/],
    [{ allowances: [] }, /bandwidths/],
    [{ allowances: [{ tokens: 1, per: 'year' }] }, /^allowances\.0\.per must be/],
    [{ ...perMonth(1), timeZone: 'Mars/Olympus' }, /Mars\/Olympus/],
    [{ ...perMonth(1), perKey: false }, /perKey/],
  ] as const)
    t.match(await api('PUT', '', { perKey: true, ...invalid }), { status: 400, body: { detail } })
})

t.test('responses and headers show each limit, and which one ran out', async (t) => {
  const { name, api } = await start({ ...perMinute(60), ...perMonth(100), plans: { none: perMonth(0) } })
  const taken = await api('POST', '/take', { key: 'k', cost: 30 })
  t.equal(
    taken.headers['ratelimit-policy'],
    `"${name}";q=60;w=60, "${name}:1m";q=60;w=60, "${name}:month";q=100;w=${MONTH_S}`,
  )
  t.match(taken.headers.ratelimit, /^"q\d";r=30;t=1, "q\d:1m";r=30;t=30, "q\d:month";r=70;t=2678\d{3}$/)
  t.match(taken.body.limits[1], { name: 'month', used: 30, resetAtMs: Date.UTC(2026, 1, 1) })
  t.strictSame((await api('POST', '/take', { key: 'k', cost: 40 })).body.exhausted, ['1m'])
  const { takenAtMs } = taken.body
  const settled = await api('POST', '/settle', { key: 'k', reserved: 30, actual: 10, takenAtMs })
  t.equal(settled.body.limits[1].used, 10)
  const none = await api('POST', '/take', { key: 'k', plan: 'none' })
  t.strictSame([none.status, none.body.exhausted, none.body.limit], [429, ['month'], 0])
  const detail = `a cost of 1 exceeds the whole allowance of ${name}, 0 per month, so waiting will not help`
  t.equal(none.body.detail, `${detail}; nothing was taken`)
  t.equal(none.headers['ratelimit-policy'], `"${name}";q=0;w=${MONTH_S}, "${name}:month";q=0;w=${MONTH_S}`)
  t.match(none.headers, {
    'retry-after': /^2678\d{3}$/,
    ratelimit: new RegExp(`^"${name}";r=0;t=${none.headers['retry-after']},`),
  })
  t.match(await api('GET', '/keys/k?plan=none'), { status: 200, body: { limits: [{ limit: 0, used: 10 }] } })
})

t.test('any key can have a grant and an anchor, and is listed', async (t) => {
  const { api } = await start(perMonth(5))
  const keys = ['../a.b', 'a b/c?#%', 'grant', 'é'.repeat(127)]
  for (const key of keys) {
    const path = `/keys/${encodeURIComponent(key)}`
    t.strictSame((await api('PUT', `${path}/anchor`, { anchor: 31 })).body, { key, anchor: 31, replayed: false })
    for (const replayed of [false, true]) {
      const headers = { 'idempotency-key': 'g', 'leasehold-client': replayed ? 'another' : 'webhook' }
      const { body } = await api('POST', `${path}/grant`, { tokens: 2 }, headers)
      t.strictSame([body.key, body.limit, body.replayed], [key, 7, replayed])
    }
    await api('POST', '/take', { key, cost: 6 })
    t.match((await api('GET', path)).body, { key, remaining: 1, anchor: 31 })
    await api('DELETE', `${path}/anchor`)
    t.notOk('anchor' in (await api('GET', path)).body)
  }
  const first = (await api('GET', '/keys?limit=3&per=month')).body
  const second = (await api('GET', `/keys?limit=3&per=month&after=${first.next}`)).body
  const window = { per: 'month', start: '2025-12-31T00:00:00.000Z', end: '2026-01-31T00:00:00.000Z' }
  const rows = keys.map((key) => ({ key, ...window, used: 6, granted: 2, plan: null }))
  t.strictSame([[...first.usage, ...second.usage], second.next], [rows, null])
  t.strictSame((await api('GET', '/keys?window=previous')).body.usage, [])
  for (const query of ['window=next', 'per=year', 'after=x', 'limit=0'])
    t.equal((await api('GET', `/keys?${query}`)).status, 400, query)
  for (const body of [{}, { tokens: 1.5 }, { tokens: 1, per: 'day' }, { tokens: 1, plan: 'a b' }])
    t.equal((await api('POST', '/keys/k/grant', body)).status, 400, JSON.stringify(body))
  for (const anchor of [0, 32, null]) t.equal((await api('PUT', '/keys/k/anchor', { anchor })).status, 400)
})

t.test("a principal's retry is charged once, at any member and on both routes", async (t) => {
  const { name, api, used } = await start(perMonth(2))
  const headers = { 'idempotency-key': 'a job' }
  const first = await api('POST', '/take', { key: 'k' }, headers)
  const other = await api('POST', '/take', { key: 'k' }, { ...headers, 'leasehold-client': 'other' })
  const retry = await api('POST', '/v1/quotas/take', { items: [{ quota: name, key: 'k' }] }, headers, leader)
  t.strictSame([other.status, retry.status, retry.body.takenAtMs, await used()], [200, 200, first.body.takenAtMs, 2])
  const denied = { 'idempotency-key': 'b' }
  t.equal((await api('POST', '/take', { key: 'k' }, denied)).status, 429)
  await api('POST', '/keys/k/grant', { tokens: 1 })
  t.equal((await api('POST', '/take', { key: 'k' }, denied)).status, 200, 'a denial is evaluated again')
})

t.test('a poll that ends while its take is in the log is not denied at another member', async (t) => {
  const { api, open, used } = await start({ ...perMinute(1), ...perMonth(5) })
  const headers = { 'idempotency-key': 'k', 'leasehold-poll-ms': 50, 'leasehold-attempt': 1 }
  const resume = stallDisks()
  t.equal((await api('POST', '/take', { key: 'k', waitMs: 1_000 }, headers)).body.code, 'STILL_WAITING')
  const later = { ...headers, 'leasehold-poll-ms': 1_000, 'leasehold-waited-ms': 50 }
  const second = open('POST', '/take', { key: 'k', waitMs: 950 }, later, leader)
  await cluster.advance(50)
  resume()
  t.strictSame([(await cluster.until(second)).status, await used()], [200, 1])
})

t.test('a shutdown answers a waiting take that is in the log', async (t) => {
  const { open } = await start(perMonth(5))
  const resume = stallDisks()
  const take = open('POST', '/take', { key: 'k', waitMs: 1_000 })
  await cluster.advance(20)
  const closed = Promise.all([follower!.close(), leader!.close()])
  await cluster.advance(20)
  resume()
  t.equal((await cluster.until(take)).status, 200)
  await cluster.until(closed)
})
