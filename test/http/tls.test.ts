/**
 * The clients' port over TLS: all that it is without, and nobody who is to show a certificate comes in without a good one. What changes on the disk
 * is followed while connections stand.
 */
import { once } from 'node:events'
import { Agent, get } from 'node:https'
import { type AddressInfo, connect as connectPlain, createConnection, createServer } from 'node:net'
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls'
import { createClient, type TlsOptions } from '@leasehold/client'
import t, { type Test } from 'tap'
import { Authority } from '#server/tls/certificate-authority.js'
import { realClock } from '../support/real.js'
import { until } from '../support/until.js'
import { TlsWorld } from './support/tls-fixture.js'

function clientOf(t: Test, world: TlsWorld, tls: TlsOptions = {}, url = world.url) {
  const client = createClient({ endpoints: [url], name: 'c', timeout: '5s', tls: { ca: world.authority.cert, ...tls } })
  t.teardown(() => client.close())
  return client
}

t.test('leases, quotas and HTTP are over TLS what they are without', async (t) => {
  const world = await TlsWorld.open(t)
  const client = clientOf(t, world, {}, world.url.replace('https', 'wss'))
  const lease = await client.acquire('billing', { ttl: '5s' })
  await lease.renew()
  t.match(await world.ask('/v1/leases/billing'), { status: 200, text: /"token":1/ })
  const offer = { connection: 'upgrade, http2-settings', upgrade: 'h2c', 'http2-settings': 'AAMAAABk' }
  t.match(await world.ask('/v1/leases/billing', { headers: offer }), { status: 200, text: /"token":1/ })
  await lease.release()
  t.match(await world.ask('/readyz'), { status: 200 })
})

t.test('whoever speaks no TLS is told, and disturbs nobody', async (t) => {
  const world = await TlsWorld.open(t)
  const plain = await fetch(world.url.replace('https', 'http'))
  t.match([plain.status, await plain.json()], [400, { code: 'INVALID_ARGUMENT', detail: /say https/ }])
  const garbage = connectPlain(world.served.port, '127.0.0.1').resume()
  garbage.on('error', () => {})
  garbage.write('\x16\x03\x01\x02\x00garbage'.repeat(100))
  await once(garbage, 'close')
  const error = await clientOf(t, world, {}, world.url.replace('https', 'http'))
    .get('a', { timeout: 500 })
    .catch((e) => e)
  t.match(error.message, /say https/)
  t.match(await world.ask('/healthz'), { status: 200 })
})

t.test('a client does not speak to a server that it cannot trust, and says why', async (t) => {
  const world = await TlsWorld.open(t)
  const other = clientOf(t, world, { ca: new Authority('other').cert })
  t.match(await other.get('a', { timeout: 500 }).catch((e) => e), { message: /authority.*tls.ca/ })
  world.write(world.authority.issue('elsewhere', { names: ['elsewhere'] }))
  const elsewhere = clientOf(t, world, {}, world.url.replace('127.0.0.1', 'localhost'))
  await world.credentials.look()
  t.match(await elsewhere.get('a', { timeout: 500 }).catch((e) => e), {
    message: /localhost. is not in the cert's altnames/,
  })
})

t.test('where certificates are asked for, nobody does anything without a good one', async (t) => {
  const clients = new Authority('clients')
  const world = await TlsWorld.open(t, [clients])
  const day = 86_400_000
  const shown = {
    'no certificate was shown': {},
    'of an authority that is not known': new Authority('strangers').issue('c'),
    'has expired': clients.issue('c', { fromMs: Date.now() - 3 * day, toMs: Date.now() - 2 * day }),
    'is not valid yet': clients.issue('c', { fromMs: Date.now() + day, toMs: Date.now() + 2 * day }),
    'extended key usage': clients.issue('c', { uses: ['server'] }),
  }
  for (const [why, made] of Object.entries(shown)) {
    t.match(await world.ask('/healthz', made), { status: 200 }, `${why}: probes have none`)
    t.match(await world.ask('/readyz', made), { status: 200 })
    for (const path of ['/v1/leases/a', '/v1/leases', '/metrics', '/openapi.json', '/v1/cluster', '/nowhere']) {
      t.match(
        await world.ask(path, made),
        { status: 401, text: new RegExp(`${why}.*UNAUTHENTICATED`) },
        `${why}: ${path}`,
      )
    }
  }
  const good = clients.issue('c')
  t.match(await world.ask('/v1/leases', good), { status: 200 })
  await clientOf(t, world, good).acquire('a')
  t.match(
    await clientOf(t, world)
      .acquire('b')
      .catch((e) => e),
    {
      code: 'UNAUTHENTICATED',
      executed: 'no',
      message: /asks for a client certificate: no certificate was shown/,
    },
  )
})

/** What comes back for a request on a connection of its own, and the session that another one may go on with. */
async function speak(world: TlsWorld, options: ConnectionOptions) {
  const socket = connect({ port: world.served.port, host: '127.0.0.1', ca: world.authority.cert, ...options })
  let session: Buffer | undefined
  socket.on('session', (given) => {
    session = given
  })
  let text = ''
  let reused = false
  socket.setEncoding('utf8').on('data', (chunk) => {
    text += chunk
    reused ||= socket.isSessionReused()
  })
  socket.write('GET /v1/leases HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n')
  await once(socket, 'close')
  return { status: Number(text.slice(9, 12)), reused, session }
}

t.test('TLS sessions are not resumed, so the certificate presented now is the one that counts', async (t) => {
  const clients = new Authority('clients')
  const world = await TlsWorld.open(t, [clients])
  const strange = new Authority('strangers').issue('c')
  for (const [made, status] of [
    [{}, 401],
    [strange, 401],
    [clients.issue('c'), 200],
  ] as const) {
    const { session, ...first } = await speak(world, made)
    t.match(first, { status, reused: false })
    t.match(await speak(world, { ...made, session }), { status, reused: false })
    t.match(await speak(world, { ...clients.issue('renewed'), session }), { status: 200, reused: false })
  }
})

/** A way on which the client's first words arrive at once, and all others when they are let go: so a handshake takes as long as a test wants. */
async function slowly(t: Test, port: number): Promise<{ port: number; release(): void }> {
  const held: Buffer[] = []
  let release = () => {}
  const way = createServer((near) => {
    const far = connectPlain(port, '127.0.0.1')
    for (const socket of [near, far]) socket.on('error', () => {})
    far.pipe(near)
    near.once('data', (first) => {
      far.write(first)
      near.on('data', (more) => held.push(more))
      release = () => {
        near.removeAllListeners('data').pipe(far)
        for (const piece of held) far.write(piece)
      }
    })
  })
  way.listen(0, '127.0.0.1')
  await once(way, 'listening')
  t.teardown(() => way.close())
  return { port: (way.address() as AddressInfo).port, release: () => release() }
}

async function standing(world: TlsWorld, options: ConnectionOptions): Promise<TLSSocket> {
  const socket = connect({ port: world.served.port, host: '127.0.0.1', ca: world.authority.cert, ...options })
  await once(socket, 'secureConnect')
  socket.resume().on('error', () => {})
  return socket
}

t.test('a new certificate is shown without a restart, and a broken one never', async (t) => {
  const world = await TlsWorld.open(t)
  const serial = async () => {
    const socket = await standing(world, {})
    const { serialNumber } = socket.getPeerCertificate()
    socket.destroy()
    return serialNumber
  }
  const before = await serial()
  const held = await clientOf(t, world).acquire('a')
  const next = world.authority.issue('member')
  world.write({ ...next, cert: next.cert.slice(0, 300) })
  await world.credentials.look()
  t.equal(await serial(), before)
  t.same(world.said, [], 'it may be complete a moment later')
  await world.credentials.look()
  await world.credentials.look()
  t.match(world.said, [['certificate files refused', { reason: /own.crt: is cut off/, goesOn: true }]])
  t.equal(world.said.length, 1, 'said once')
  world.write(world.authority.issue('member', { fromMs: 0, toMs: 1_000 }))
  await world.credentials.look()
  t.intercept(realClock, 'wallMs', { value: () => Date.now() + 5_000 })
  await world.credentials.look()
  t.match(world.said[1], ['certificate files refused', { reason: /expired at/ }], 'an expired one is logged too')
  world.write(next)
  await world.credentials.look()
  t.not(await serial(), before)
  await t.resolves(held.renew(), 'whoever was connected goes on')
})

t.test('who rests on an authority that was taken away is cut off, and nobody else', async (t) => {
  const [old, kept] = [new Authority('old'), new Authority('kept')]
  const world = await TlsWorld.open(t, [old, kept])
  const shown = old.issue('c')
  const [leaves, stays] = [await standing(world, shown), await standing(world, kept.issue('c'))]
  const { session } = await speak(world, shown)
  const fresh = new Authority('fresh')
  world.trust([old, kept, fresh])
  await world.credentials.look()
  t.same([leaves.destroyed, (await speak(world, fresh.issue('c'))).status], [false, 200], 'one more hurts nobody')
  const slow = await slowly(t, world.served.port)
  const late = connect({ port: slow.port, host: '127.0.0.1', ca: world.authority.cert, ...shown }).resume()
  late.on('error', () => {})
  await once(late, 'secureConnect')
  world.trust([kept, fresh])
  await world.credentials.look()
  await until(() => leaves.destroyed)
  slow.release()
  await until(() => late.destroyed)
  t.notOk(stays.destroyed)
  t.equal((await speak(world, shown)).status, 401)
  t.match(await speak(world, { ...shown, session: session! }), { status: 401, reused: false })
  stays.destroy()
})

t.test('removing a CA goes by signatures, whatever else a client sends and in whatever order', async (t) => {
  const [old, kept] = [new Authority('old'), new Authority('kept')]
  const upper = new Authority('upper', {}, kept)
  const lower = new Authority('lower', {}, upper)
  const world = await TlsWorld.open(t, [old, kept])
  const [stale, good] = [old.issue('c'), lower.issue('c')]
  const leaves = await standing(world, { ...stale, cert: stale.cert + kept.cert })
  const stays = await standing(world, { ...good, cert: good.cert + upper.cert + lower.cert })
  await world.ask('/healthz')
  world.trust([kept])
  await world.credentials.look()
  await until(() => leaves.destroyed)
  await world.ask('/healthz')
  t.notOk(stays.destroyed)
  stays.destroy()
})

t.test('a kept-alive connection is closed gracefully before its certificate can be refused', async (t) => {
  const clients = new Authority('clients')
  const world = await TlsWorld.open(t, [clients])
  let nowMs = Date.now()
  t.intercept(realClock, 'wallMs', { value: () => nowMs })
  const cases: [what: string, shown: object, laterMs: number, responses: string[]][] = [
    ['young', clients.issue('c'), 59_000, ['200 keep-alive', '200 keep-alive']],
    ['older than a minute', clients.issue('c'), 61_000, ['200 keep-alive', '200 close']],
    ['about to expire', clients.issue('c', { toMs: nowMs + 150_000 }), 40_000, ['200 keep-alive', '200 close']],
    ['of an unknown CA', new Authority('other').issue('c'), 0, ['401 close', '401 close']],
    ['without a certificate', {}, 0, ['401 close', '401 close']],
  ]
  for (const [what, shown, laterMs, responses] of cases) {
    nowMs = Date.now()
    const agent = new Agent({ keepAlive: true, maxSockets: 1, ca: world.authority.cert, ...shown })
    const ask = async () => {
      const [response] = await once(get(`${world.url}/v1/leases`, { agent }), 'response')
      await response.toArray()
      return `${response.statusCode} ${response.headers.connection}`
    }
    const first = await ask()
    nowMs += laterMs
    t.same([first, await ask()], responses, what)
    agent.destroy()
  }
})

t.test('a connection that never begins its handshake is closed with all others', async (t) => {
  const { served } = await TlsWorld.open(t)
  const silent = createConnection(served.port, '127.0.0.1').on('error', () => {})
  t.teardown(() => silent.destroy())
  const [taken] = await once(served.app.server, 'connection')
  served.app.server.closeAllConnections()
  t.ok(taken.destroyed)
})
