/** The form of a check for Envoy's ext_authz, which keeps the visitor's method and appends the visitor's path. */
import t from '#tap'
import { FakeQuotaService } from '../http/support/fake-quota-service.js'
import { failure, fixture, perDay, SLOW } from './fixture.js'
import { send } from './send.js'

const prefix = (parameters = 'header=k', quota = 'api/keys') => `/v1/authz/${quota}?${parameters}&${SLOW}&path=`
const admitted = (remaining: number) => ({ status: 200, headers: { ratelimit: new RegExp(`;r=${remaining};`) } })

t.test('any method is admitted with 200, from the bucket of a check', async (t) => {
  const { port, check, telemetry } = await fixture(t)
  for (const method of ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS', 'PROPFIND']) {
    const authorize = () => send(port, `${prefix()}/`, { k: method }, { method, body: method === 'POST' ? 'body' : '' })
    t.match(await authorize(), admitted(1), method)
    t.equal((await check(`api/keys?header=k&${SLOW}`, { k: method })).status, 204)
    t.match(await authorize(), { status: 429, headers: { 'retry-after': /^4\d{4}$/ } })
  }
  t.same([telemetry.requests.length, telemetry.receivedCount], [24, 24])
})

t.test('no path changes the rule or reaches another route', async (t) => {
  const { port } = await fixture(t)
  const paths = ['', '*', '/?plan=pro', '/&plan=pro', '/&cost=2&path=/', '/?path=&header=x', '/#a', '/%', '/%00']
  for (const [k, path] of [...paths, '/../../../readyz', '/v1/check/other?', `/${'a'.repeat(60_000)}`].entries())
    t.match(await send(port, prefix() + path, { k }), admitted(1), path.slice(0, 30))
  t.match(await send(port, `${prefix('header=k&plan=pro&cost=10')}/&cost=1`, { k: 'pro' }), admitted(90))
})

t.test('a wrong prefix or secret is an error', async (t) => {
  const secret = 's'.repeat(32)
  const { port } = await fixture(t, { secrets: [secret] })
  const get = (path: string) => send(port, path, { 'leasehold-gateway-secret': secret })
  for (const path of [
    '/v1/authz/api/keys',
    '/v1/authz/api/keys?header=k',
    prefix('xpath=&header=k'),
    '/v1/check/q?path=',
  ])
    t.match(await get(path), failure(400, 'INVALID_ARGUMENT'), path)
  t.match(await get(prefix('header=k', 'typo')), failure(404, 'QUOTA_NOT_FOUND'))
  t.match(await send(port, prefix()), failure(401, 'UNAUTHENTICATED'))
})

t.test("a preflight is recognized by the request's own method", async (t) => {
  const { port } = await fixture(t)
  const headers = { origin: 'https://a.test', 'access-control-request-method': 'PUT' }
  const statuses: number[] = []
  for (const [method, forwarded] of [
    ['OPTIONS', 'GET'],
    ['GET', 'OPTIONS'],
  ])
    for (let at = 0; at < 3; at++)
      statuses.push(
        (
          await send(
            port,
            prefix('header=k&preflights=separate'),
            { ...headers, 'x-forwarded-method': forwarded },
            { method },
          )
        ).status,
      )
  t.same(statuses, [200, 200, 200, 200, 200, 429])
})

t.test('shadow quotas and failing open admit with 200, and overload is 429', async (t) => {
  const real = await fixture(t)
  await real.api('PUT', 'quotas/shadow', { ...perDay(1), shadow: true })
  t.match(await send(real.port, '/v1/authz/shadow?path=/&typo=1&path='), {
    status: 200,
    headers: { ratelimit: undefined },
  })
  const quotas = new FakeQuotaService()
  quotas.decide = () => null
  const { port } = await fixture(t, {}, { quotas })
  const undecided = (mode: string) =>
    send(port, `/v1/authz/api/keys?header=k&timeoutMs=1&whenUnavailable=${mode}&path=/`)
  t.equal((await undecided('allow')).status, 200)
  t.match(await undecided('deny'), failure(503, 'NO_QUORUM'))
  const full = await fixture(t, {}, { limits: { inFlightMax: 0 } })
  t.match(await send(full.port, prefix('header=k&whenUnavailable=allow')), failure(429, 'OVERLOADED'))
})
