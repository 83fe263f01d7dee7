/** Rights in the quota tree: what a tenant may change in its own quota, and which names its errors reveal. */
import t from '#tap'
import { AccessFixture, QUOTA } from './fixture.js'

const FASTER = { bandwidths: [{ tokens: 2_000, perMs: 1_000 }] }
const path = (name: string) => `/v1/quotas/${encodeURIComponent(name)}`

t.test('a tenant changes its own quotas, and cannot take them out from under a parent', async (t) => {
  const fixture = await AccessFixture.withAuth(t)
  const tree = {
    org: {},
    'free/all': {},
    contract: {},
    't/top': { parent: 'org' },
    't/side': { parent: 'org' },
    't/leaf': { parent: 't/top' },
    't/keyed': { perKey: true, keys: [['vip', 'contract']] },
  }
  const own = ['quota:set,read=t/', 'quota:take=free/']
  const keys = [
    await fixture.key('tenant', ...own),
    await fixture.key('taker', ...own, 'quota:take=org', 'quota:take=contract'),
    await fixture.key('owner', ...own, 'quota:set=org', 'quota:set=contract'),
  ]
  // Null deletes. The last column lists who is allowed.
  const changes: [what: string, name: keyof typeof tree, spec: object | null, allowed: string][] = [
    ['change the rate', 't/side', { ...FASTER, parent: 'org' }, 'tenant taker owner'],
    ['change the rate, keeping mapped keys', 't/keyed', { ...FASTER, ...tree['t/keyed'] }, 'tenant taker owner'],
    ['move within the parent', 't/leaf', { parent: 't/side' }, 'tenant taker owner'],
    ['map another key', 't/keyed', { perKey: true, keys: [['all', 'contract']] }, 'taker owner'],
    ['raise the weight', 't/side', { parent: 'org', weight: 9 }, 'taker owner'],
    ['raise the guarantee', 't/side', { parent: 'org', guaranteedPercent: 90 }, 'taker owner'],
    ['fail open', 't/side', { parent: 'org', whenUnavailable: 'allow' }, 'taker owner'],
    ['omit the parent', 't/side', {}, 'owner'],
    ['omit a parent of its own that has a parent', 't/leaf', {}, 'owner'],
    ['move away', 't/side', { parent: 'free/all' }, 'owner'],
    ['become perKey', 't/side', { perKey: true }, 'owner'],
    ['enter shadow mode', 't/side', { parent: 'org', shadow: true }, 'owner'],
    ['delete', 't/side', null, 'owner'],
    ['delete below its own parent', 't/leaf', null, 'owner'],
  ]
  for (const [name, spec] of Object.entries(tree)) await fixture.asAdmin(`PUT ${path(name)}`, { ...QUOTA, ...spec })
  for (const [what, name, spec, allowed] of changes)
    for (const [at, who] of ['tenant', 'taker', 'owner'].entries()) {
      const route = `${spec === null ? 'DELETE' : 'PUT'} ${path(name)}`
      const { status, text } = await fixture.request(
        keys[at]!.key,
        route,
        spec === null ? undefined : { ...QUOTA, ...spec },
      )
      t.equal(status, allowed.includes(who) ? 200 : 403, `${who}: ${what}`)
      if (status === 200) await fixture.asAdmin(`PUT ${path(name)}`, { ...QUOTA, perKey: false, ...tree[name] })
      else if (allowed === 'owner') t.notMatch(text, /org/, 'the parent is not named')
    }
})

t.test("errors name a key's own quota only to callers that may read it", async (t) => {
  const fixture = await AccessFixture.withAuth(t)
  const slow = { bandwidths: [{ tokens: 3, perMs: 3_600_000 }] }
  await fixture.asAdmin('PUT /v1/quotas/secret-parent', slow)
  await fixture.asAdmin('PUT /v1/quotas/secret', { ...slow, parent: 'secret-parent' })
  await fixture.asAdmin('PUT /v1/quotas/api-other', QUOTA)
  await fixture.asAdmin('PUT /v1/quotas/api', { ...QUOTA, perKey: true, keys: [['vip', 'secret']] })
  await fixture.asAdmin('POST /v1/quotas/secret/take', { cost: 3 })
  const { key } = await fixture.key('taker', 'quota:take,set=api*')
  const vip = { key: 'vip' }
  const requests: [route: string, body: object | undefined, status: number][] = [
    ['POST /v1/quotas/api/take', vip, 429],
    ['POST /v1/quotas/api/take', { ...vip, peek: true }, 429],
    ['POST /v1/quotas/api/take', { ...vip, upTo: true }, 429],
    ['POST /v1/quotas/take', { items: [{ quota: 'api-other' }, { quota: 'api', ...vip }] }, 429],
    ['POST /v1/quotas/api/take', { ...vip, cost: 9 }, 400],
    ['POST /v1/quotas/api/settle', { ...vip, reserved: 1, actual: 2 }, 400],
    ['POST /v1/quotas/api/keys/vip/reset', undefined, 400],
    ['GET /v1/quotas/api/keys/vip', undefined, 200],
  ]
  for (const [route, body, status] of requests) {
    const answer = await fixture.request(key, route, body)
    t.match(answer, { status, ...(status === 429 && { body: { quota: 'api' } }) }, route)
    t.notMatch(JSON.stringify(answer), /secret/)
  }
  t.match(await fixture.client({ credential: key }).admit('api', 'vip'), { admitted: false, quota: 'api' })
  t.match((await fixture.request(fixture.admin, 'POST /v1/quotas/api/take', vip)).body, { quota: 'secret' })
})
