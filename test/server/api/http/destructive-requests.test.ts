/** A DELETE or a reset never ignores a part of the request that was meant to limit it. */
import t from '#tap'
import { httpOf } from '../../../support/member.js'
import { startCluster } from '../../replica/support/cluster.js'

const RESET = '/v1/quotas/q/keys/k/reset'
const cluster = await startCluster(1)
await cluster.serve()
const app = await httpOf(cluster.leader)

async function send(url: string, payload: object, headers = {}): Promise<unknown> {
  const method = url.startsWith(RESET) ? 'POST' : 'DELETE'
  return (await cluster.until(app.inject({ method, url, payload, headers }))).json()
}

t.test('every such route rejects an unknown query parameter, and a dry run if it destroys data', async (t) => {
  const paths: Record<string, object> = (await cluster.until(app.inject('/openapi.json'))).json().paths
  const urls = Object.keys(paths).filter((path) => 'delete' in paths[path]!)
  t.ok(urls.length >= 14)
  for (const url of [RESET, ...urls.map((path) => path.replace(/\{\w+\}/g, 'a'.repeat(16)))]) {
    t.match(await send(`${url}?other=1`, {}), { status: 400, detail: /^unknown query parameter/ }, url)
    const isHarmless = /\/(workers|pause|blocks|sizes|quotas\/a+\/keys)\b/.test(url)
    t.match(
      await send(url, { dry_run: true }),
      isHarmless ? { status: 404 } : { status: 400, detail: /no dry run/ },
      url,
    )
  }
})

t.test('a misplaced or wrong option is rejected with the right one', async (t) => {
  for (const [url, body, detail] of [
    [RESET, { per: 'day' }, /use \?only=/],
    ['/v1/quotas/q', { keep: true }, /use \?keepUsage=/],
    ['/v1/quotas/q?keepUsage=false', { keepUsage: true }, /is a query parameter/],
    ['/v1/pools/p', { ifVersion: 3 }, /use the If-Match header/],
    ['/v1/pools/p/shards/t', { worker: 'w' }, /whole shard/],
    ['/v1/leases/l?token=4', { token: 3 }, /different tokens/],
    ['/v1/leases/l', { token: null }, /must be a fencing token/],
    ['/v1/leases/l', { token: [3] }, /must be a fencing token/],
    ['/v1/leases/l', { token: '' }, /token/],
    ['/v1/leases/l', { token: 0 }, /token/],
    ['/v1/leases/l', { token: 1.5 }, /token/],
    ['/v1/leases/l', { token: 3, dryRun: true }, /no dry run/],
    ['/v1/leases/l', { holder: 'a' }, /use \?token=/],
  ] as const)
    t.match(await send(url, body), { status: 400, detail }, url)
  t.match(await send('/v1/leases/l', {}, { 'if-match': '"3"' }), { status: 400, detail: /^If-Match/ })
})

t.test('a token in the body revokes only its grant', async (t) => {
  const url = '/v1/leases/shared'
  const acquire = async (holder: string): Promise<number> =>
    (await cluster.until(app.inject({ method: 'PUT', url, payload: { holder, slots: 2 } }))).json().token
  const kept = await acquire('kept')
  for (const spell of [Number, String]) {
    const token = await acquire('other')
    t.match(await send(url, { token: spell(token), holder: 'other' }), { revoked: true, token })
    t.match(await send(url, { token: spell(token) }), { code: 'LEASE_NOT_FOUND' }, 'a stale token revokes nothing')
    t.match((await cluster.until(app.inject(url))).json(), { holders: [{ token: kept }] })
  }
  const read = async () => (await cluster.until(app.inject(url))).json()
  const outdated = await read()
  const successor = await acquire('successor')
  t.match(await send(url, { token: kept }), { revoked: true })
  t.match(await send(url, outdated), { code: 'LEASE_NOT_FOUND' }, 'a lease that is sent back has a token too')
  const bare = {
    method: 'DELETE',
    url,
    payload: String(kept),
    headers: { 'content-type': 'application/json' },
  } as const
  t.match((await cluster.until(app.inject(bare))).json(), { code: 'LEASE_NOT_FOUND' })
  await acquire('another')
  t.match(await send(url, await read()), { revoked: true, token: successor })
  t.match(await read(), { code: 'LEASE_NOT_FOUND' }, 'with several holders, it stands for all of them')
})

t.test('a body that adds nothing to the request is ignored', async (t) => {
  t.match(await send('/v1/leases/l?token=3', { token: 3, holder: 'a', reason: 'x' }), { code: 'LEASE_NOT_FOUND' })
  t.match(await send('/v1/pools/p', { version: 3 }, { 'if-match': '"3"' }), { code: 'POOL_NOT_FOUND' })
})

t.test('a resource that is sent back as the body is ignored, but not an option beside it', async (t) => {
  const call = (method: 'GET' | 'PUT' | 'POST' | 'DELETE', url: string, payload?: object) =>
    cluster.until(app.inject({ method, url, ...(payload && { payload }) }))
  const resources = {
    '/v1/leases/l': { holder: 'a' },
    '/v1/quotas/q': { perKey: true, allowances: [{ tokens: 1, per: 'day' }] },
    '/v1/pools/p': { class: 'isolated', shardSize: 1, settleMs: 0 },
    '/v1/pools/p/workers/w': {},
    '/v1/pools/p/shards/t': {},
  }
  for (const [url, body] of Object.entries(resources)) t.ok((await call('PUT', url, body)).statusCode < 300, url)
  t.equal((await call('POST', RESET, (await call('GET', '/v1/quotas/q/keys/k')).json())).statusCode, 200)
  for (const url of Object.keys(resources).reverse()) {
    if (url.includes('workers')) continue
    const read = (await call('GET', url)).json()
    t.match(await send(url, { ...read, dryRun: true }), { status: 400, detail: /no dry run/ }, url)
    t.equal((await call('DELETE', url, read)).statusCode, 200, url)
  }
})
