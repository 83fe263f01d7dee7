/** The server side of the web console: its files, and the routes that were added for it. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import {
  clusterProblems,
  frozenPoolProblems,
  memberProblems,
  nameProblems,
} from '#server/api/http/observability/problems.js'
import { ActivityMeter, type ActivitySeries, toSeries } from '#server/api/intake/activity.js'
import { loadConsoleAssets } from '#server/member/console-assets.js'
import t, { type Test } from '#tap'
import { type Served, serve } from '../../../support/member.js'
import { inProcess } from '../../../support/process.js'
import { until } from '../../../support/until.js'
import { createApiClient } from './support/request.js'

async function start(t: Test, setup: Parameters<typeof serve>[0] = {}): Promise<Served> {
  const served = await serve(setup)
  t.teardown(() => served.close())
  return served
}

t.test('the files are read once, on demand, and served with validators and a strict policy', async (t) => {
  const directory = t.testdir({ 'index.html': '<p>page', 'main.js': 'code' })
  let loads = 0
  const loadConsole = () => loadConsoleAssets(loads++ === 0 ? join(directory, 'absent') : directory)
  const { app } = await start(t, { loadConsole })
  const get = (url: string, headers = {}) => app.inject({ url, headers })
  t.match(await get('/console'), { statusCode: 302, headers: { location: /^console\/$/ } })
  t.equal(loads, 0)
  t.match(await get('/console/'), { statusCode: 404, body: /not built/ })
  const page = await get('/console/', { accept: 'text/html', 'accept-encoding': 'gzip;q=0' })
  t.equal(page.body, '<p>page', 'a failed load is retried')
  t.match(page.headers['content-security-policy'], /^default-src 'none';.*require-trusted-types-for 'script'/)
  const script = await get('/console/main.js', { 'accept-encoding': 'br, gzip' })
  t.equal(gunzipSync(script.rawPayload).toString(), 'code')
  t.equal((await get('/console/main.js', { 'if-none-match': script.headers.etag })).statusCode, 304)
  t.equal((await get('/console/main.js', { 'if-none-match': page.headers.etag })).statusCode, 200)
  t.equal((await get('/console/..%2Fmain.js')).statusCode, 404)
  t.equal(loads, 2)
  t.match(await get('/console/', { host: 'other.test' }), { statusCode: 403, body: /--allowed-hosts/ })
  t.equal((await get('/console/', { origin: 'http://other.test' })).statusCode, 403)
  const forwarded = { host: 'localhost:9999', origin: 'http://localhost:9999' }
  t.equal((await get('/console/main.js', forwarded)).statusCode, 200, 'a forwarded port')
  t.equal((await (await start(t)).app.inject('/console/')).statusCode, 404, 'turned off')
})

t.test('/ redirects a browser to the console, and is an unknown path for everyone else', async (t) => {
  const { app } = await start(t, { loadConsole: loadConsoleAssets })
  const accept = 'text/html,application/xhtml+xml,*/*;q=0.8'
  for (const url of ['/', '/?from=chat']) {
    const { statusCode, headers } = await app.inject({ url, headers: { accept } })
    t.strictSame([statusCode, headers.location, headers['cache-control']], [302, 'console/', 'no-store'])
  }
  t.equal((await app.inject({ url: '/', headers: { accept: 'text/html' } })).statusCode, 302)
  for (const headers of [{}, { accept: '*/*' }, { accept: 'application/json' }, { accept: 'text/html;q=0, */*' }])
    t.equal((await app.inject({ url: '/', headers })).json().code, 'ROUTE_NOT_FOUND', JSON.stringify(headers))
  t.equal((await app.inject({ method: 'POST', url: '/', headers: { accept } })).statusCode, 404)
  t.equal((await app.inject({ url: '/other', headers: { accept } })).statusCode, 404)
  t.equal((await app.inject({ url: '/', headers: { accept, host: 'other.test' } })).statusCode, 403)
  t.equal((await (await start(t)).app.inject({ url: '/', headers: { accept } })).statusCode, 404, 'turned off')
})

t.test("the cluster's name is reported, and so are members that disagree on it", async (t) => {
  const other = {
    member: 'm2',
    displayName: null,
    series: toSeries(() => new Array<number>(150).fill(0)),
    problems: [],
  }
  const named = await start(t, { info: { version: '0.0.0', displayName: 'prod' }, askPeers: async () => [other] })
  const get = async ({ app }: Served, path: string) => (await app.inject(`/v1/${path}`)).json()
  t.equal((await get(named, 'cluster')).displayName, 'prod')
  t.strictSame((await get(named, 'access/whoami')).cluster, { id: 'c0ffee', displayName: 'prod' })
  const detail = `The members disagree on the cluster's name: m1 has "prod", m2 has none. Give them the same --display-name.`
  t.strictSame((await get(named, 'cluster/activity')).problems, [
    {
      severity: 'warning',
      code: 'DISPLAY_NAME_DIFFERS',
      detail,
      summary: "The members disagree on the cluster's name",
      cause: 'm1 has "prod", m2 has none',
      advice: 'Give them the same --display-name.',
    },
  ])
  t.strictSame(
    nameProblems([
      { member: 'a', displayName: 'x' },
      { member: 'b', displayName: 'x' },
    ]),
    [],
  )
  t.match((await inProcess(['status', '--url', named.url])).out, /^cluster +prod \(c0ffee\)$/m)
  const unnamed = await start(t)
  t.equal((await get(unnamed, 'cluster')).displayName, null)
  t.match((await inProcess(['status', '--url', unnamed.url])).out, /^cluster +c0ffee$/m)
})

t.test('the bundle is small, self-contained and packaged with its licenses', async (t) => {
  const assets = await loadConsoleAssets()
  const bytes = [...assets.values()].reduce((sum, { gzipped }) => sum + gzipped.length, 0)
  t.ok(bytes < 150_000, `${bytes} bytes gzipped`)
  t.match(assets.get('licenses.txt')?.plain.toString(), /^preact .*\n\n.*MIT/m)
  const code = [...assets].filter(([name]) => name !== 'licenses.txt').map(([, { plain }]) => plain)
  // XML namespaces are identifiers, and are never fetched.
  const urls = code.join().match(/(?:https?:|wss?:|["'(])\/\/(?!www\.w3\.org\/)[\w.-]+/g)
  t.equal(urls, null, 'no other origin')
  const packaged = readdirSync(new URL('../../../../../dist/http/console-assets', import.meta.url))
  t.same(packaged.sort(), [...assets.keys()].sort())
})

t.test('waiters are listed in the order of service', async (t) => {
  const served = await start(t)
  const call = await createApiClient(t, served)
  t.same((await call('GET', '/v1/leases/a/waiters')).body, { waiters: [], count: 0 })
  await call('PUT', '/v1/leases/a', { holder: 'first' })
  for (const [at, priority] of [0, 5, 0].entries()) {
    const body = JSON.stringify({ holder: `w${at}`, priority, waitMs: 60_000 })
    const headers = { 'content-type': 'application/json' }
    void fetch(`${served.url}/v1/leases/a`, { method: 'PUT', headers, body }).catch(() => {})
    await until(() => served.replica.status.waiters === at + 1)
  }
  const { body } = await call('GET', '/v1/leases/a/waiters?limit=2')
  t.match(body, { count: 3, waiters: [{ holder: 'w1', priority: 5, slots: 1, connected: true }, { holder: 'w0' }] })
  t.equal((body.waiters as unknown[]).length, 2)
  t.equal((await call('GET', '/v1/leases/a/waiters?limit=0')).status, 400)
})

t.test("activity sums the members' rates, without probes and the console's reads", async (t) => {
  const problem = { severity: 'warning', code: 'X', detail: 'x', member: 'm2' } as const
  const series = toSeries(() => new Array<number>(150).fill(1_000))
  const other = { member: 'm2', displayName: null, series, problems: [problem] }
  const windows: number[] = []
  const askPeers = async ({ endMs }: { endMs: number }) => (windows.push(endMs) > 0 ? [other] : [])
  const served = await start(t, { askPeers })
  const call = await createApiClient(t, served)
  await call('GET', '/readyz')
  await call('GET', '/v1/leases/a', undefined, { 'leasehold-client': 'console' })
  await call('GET', '/v1/leases/a')
  const nowMs = Date.now()
  const { requests } = served.app.activity({ nowMs, endMs: nowMs + 4_000 }).series
  t.equal(Math.round(2 * requests.reduce((sum, rate) => sum + rate)), 1)
  const [first] = await Promise.all([1, 2, 3].map(() => call('GET', '/v1/cluster/activity')))
  t.match(first!.body, { member: 'm1', members: ['m1', 'm2'], problems: [problem] })
  t.equal((first!.body.series as ActivitySeries).failed[0], 1_000)
  t.same(windows, [...new Set(windows)], 'the others are asked once per step')
})

t.test('the meter classifies requests, and tolerates late flushes and clock jumps', async (t) => {
  const meter = new ActivityMeter(1_000_000)
  const lastOf = (endMs: number) => toSeries((kind) => meter.series(endMs)[kind].slice(-3))
  for (let i = 0; i < 4; i++) {
    meter.count('ok', '')
    meter.count('refused', 'LEASE_HELD')
    meter.count('refused', 'QUOTA_EXCEEDED')
    for (const reason of ['OVERLOADED', 'LIMIT_REACHED', 'NO_QUORUM']) meter.count('failed', reason)
  }
  meter.flush(1_004_000)
  t.same(lastOf(1_004_000), { requests: [0, 6, 6], rejected: [0, 2, 2], throttled: [0, 1, 1], failed: [0, 1, 1] })
  meter.flush(900_000)
  t.same(lastOf(1_004_000).requests, [0, 0, 0], 'the clock was set back')
  meter.count('ok', '')
  meter.flush(902_000)
  t.same(lastOf(902_000).requests, [0, 0, 0.5])
  meter.count('ok', '')
  meter.flush(2e12)
  t.same(lastOf(902_000).requests, [0, 0, 0], 'old steps are dropped')
})

t.test('problems appear at their thresholds', async (t) => {
  const DAY_S = 86_400
  const found = (values: Record<string, number>, backupAgeMs: number | null = null, unready: string | null = null) => {
    const gauge = (name: string) => values[name] ?? 0
    const why = unready === null ? null : { detail: unready, facts: { unreadyCause: 'lagging' } }
    const all = [...memberProblems('n1', why, gauge, 1_000), ...clusterProblems(gauge, backupAgeMs)]
    return all.map(({ severity, code }) => `${severity} ${code}`)
  }
  t.same(found({}), [])
  t.same(found({ clock_offset_seconds: 5, usage_bytes: 70, usage_budget_bytes: 100 }), [])
  t.same(found({ clock_offset_seconds: -6, usage_bytes: 96, usage_budget_bytes: 100 }), [
    'warning CLOCK_DIFFERS',
    'critical USAGE_BUDGET',
  ])
  t.same(found({ certificate_end_seconds: 8 * DAY_S, state_bytes: 80, state_budget_bytes: 100 }, DAY_S * 1_000), [])
  t.same(found({ certificate_end_seconds: 6 * DAY_S, state_bytes: 81, state_budget_bytes: 100 }, DAY_S * 2_000), [
    'warning CERTIFICATE_EXPIRING',
    'warning STATE_BUDGET',
    'warning BACKUP_OLD',
  ])
  t.same(found({ certificate_end_seconds: 1, disk_low: 1, jwt_issuers_failing: 1 }, null, 'no leader is known'), [
    'critical NOT_READY',
    'critical DISK_LOW',
    'critical CERTIFICATE_EXPIRING',
    'warning JWT_KEYS_FAILING',
  ])
  t.equal(frozenPoolProblems([...'abcdefgh']).at(-1)?.detail, 'In all, 8 pools are frozen.')
})
