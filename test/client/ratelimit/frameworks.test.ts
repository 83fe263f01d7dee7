/** What is specific to a framework: how earlier middleware sets headers, and how a limit can run twice. */
import { isDeepStrictEqual } from 'node:util'
import { rateLimitFetch, rateLimitHook } from '@leasehold/client/ratelimit'
import fastify from 'fastify'
import { Hono } from 'hono'
import { cors } from 'hono/cors'
import { captureWarnings, claim } from '../support/assertions.js'

const key = () => 'acme'
const perHour = (tokens: number) => ({ perKey: true, bandwidths: [`${tokens}/h`] }) as const
const twice = (quota: string) => new RegExp(`quota ${quota} is charged twice for one request`)

claim("a rejection keeps the headers in Hono's context, and its own", async (t, cluster) => {
  const client = cluster.client()
  for (const quota of ['plain', 'cors']) {
    await cluster.until(client.setQuota(quota, perHour(1)))
    const app = new Hono()
    if (quota === 'cors') app.use(cors())
    app.use((c, next) => {
      for (const cookie of ['a=1', 'b=2']) c.header('set-cookie', cookie, { append: true })
      c.header('retry-after', '1')
      c.header('ratelimit', '"other";r=5;t=1')
      return next()
    })
    app.get('/', rateLimitFetch(client, quota, { key }).hono, (c) => c.text('ran'))
    const get = () => cluster.until(Promise.resolve(app.request('/')))
    await get()
    const { status, headers } = await get()
    t.same([status, headers.getSetCookie()], [429, ['a=1', 'b=2']])
    t.match(Object.fromEntries(headers), {
      'content-type': 'application/problem+json',
      'retry-after': /^3\d{3}$/,
      ratelimit: new RegExp(`^"other";r=5;t=1, "${quota}";r=0`),
      ...(quota === 'cors' && { 'access-control-allow-origin': '*' }),
    })
  }
})

claim('a Hono rejection is not cacheable, and changes no response that replaces it', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('pages', perHour(1)))
  await cluster.until(client.admit('pages', key()))
  const { hono } = rateLimitFetch(client, 'pages', { key })
  const app = new Hono()
  app.use('/cached', (c, next) => {
    c.header('cache-control', 'max-age=60')
    return next()
  })
  app.get('/cached', hono, (c) => c.text('ran'))
  app.get('/replaced', async (c, next) => (await hono(c, next)) && c.body('fallback'))
  const get = (path: string) => cluster.until(Promise.resolve(app.request(path)))
  const cached = await get('/cached')
  t.same([cached.status, cached.headers.get('cache-control')], [429, 'no-store'])
  const { status, headers } = await get('/replaced')
  t.same([status, headers.has('retry-after'), /problem/.test(headers.get('content-type') ?? '')], [200, false, false])
})

claim('a spy on admit() sees only the documented options', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('spied', perHour(1)))
  const admit = client.admit.bind(client)
  const calls: unknown[] = []
  client.admit = (...args) => {
    calls.push(args)
    return admit(...args)
  }
  await cluster.until(rateLimitFetch(client, 'spied', { key })(() => new Response())(new Request('http://api.test/')))
  t.ok(isDeepStrictEqual(calls[0], ['spied', 'acme', 1, { timeout: '250ms' }]))
})

claim('a Fastify hook on the app and on a route warns once, and charges twice', async (t, cluster) => {
  const warnings = captureWarnings(t)
  const client = cluster.client()
  await cluster.until(client.setQuota('hooked', perHour(4)))
  const limit = rateLimitHook(client, 'hooked', { key })
  const app = fastify().addHook('onRequest', limit)
  app.get('/', { preHandler: limit }, async () => 'ran')
  await app.ready()
  t.teardown(() => app.close())
  for (const status of [200, 200, 429]) t.equal((await cluster.until(app.inject('/'))).statusCode, status)
  t.match(warnings, [twice('hooked')])
})

claim('only a second charge by the same limit, or by an equal one, warns', async (t, cluster) => {
  const warnings = captureWarnings(t)
  const client = cluster.client()
  for (const quota of ['a', 'b', 'c']) await cluster.until(client.setQuota(quota, perHour(100)))
  const send = async (...limits: ReturnType<typeof rateLimitFetch>[]) => {
    const app = new Hono()
    for (const limit of limits) app.use(limit.hono)
    app.get('/', (c) => c.text('ran'))
    for (const _ of [1, 2]) t.equal((await cluster.until(Promise.resolve(app.request('/')))).status, 200)
    return warnings.splice(0)
  }
  const limit = (quota: string, options = {}) => rateLimitFetch(client, quota, { key, ...options })
  t.same(await send(limit('a'), limit('b'), limit('a', { key: () => 'other' }), limit('a', { cost: 5 })), [])
  let passes = 0
  const skipsFirst = limit('a', { skip: () => passes++ % 2 === 0 })
  t.same(await send(skipsFirst, skipsFirst), [])
  t.match(await send(limit('a'), limit('b'), limit('a')), [twice('a')])
  const changesKey = limit('c', { key: () => passes++ })
  t.match(await send(changesKey, changesKey), [twice('c')])
})
