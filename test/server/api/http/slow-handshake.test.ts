/** A client may pause for longer than a timeout at each step of its handshake, but not forever. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from 'node:tls'
import { SLOW_CLIENT_LIMITS } from '@leasehold/server/ports'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import t from '#tap'
import { serve } from '../../../support/member.js'
import { TlsFixture } from './support/tls-fixture.js'

const TIMEOUT_MS = 40
const REQUEST = 'GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n'

/** Sends a request, and returns the status line of the response, if any. */
function statusOf(socket: Socket): Promise<string> {
  let text = ''
  socket.on('error', () => {}).on('data', (chunk) => (text += chunk))
  socket.write(REQUEST)
  return new Promise((resolve) => {
    for (const event of ['end', 'close']) socket.once(event, () => resolve(text.split('\r\n')[0]!))
  })
}

/** Resolves once the member has answered the ClientHello. The client reads the answer only in `finish`. */
async function beginHandshake(fixture: TlsFixture, options: ConnectionOptions = {}) {
  const raw = connect(fixture.served.port, '127.0.0.1').on('error', () => {})
  const closed = new Promise((resolve) => raw.once('close', resolve))
  const stream = new Duplex({ read() {}, write: (bytes, _, done) => void raw.write(bytes, () => done()) })
  const secure = connectTls({ socket: stream, host: '127.0.0.1', ca: fixture.authority.cert, ...options })
  const chunks: Buffer[] = []
  let deliver = (chunk: Buffer): unknown => chunks.push(chunk)
  await once(
    raw.on('data', (chunk: Buffer) => deliver(chunk)),
    'data',
  )
  const finish = (): TLSSocket => {
    deliver = (chunk) => stream.push(chunk)
    for (const chunk of chunks) deliver(chunk)
    void closed.then(() => stream.push(null))
    return secure
  }
  return { closed, finish }
}

t.test('a plain connection may send its first byte late', async (t) => {
  const served = await serve({ limits: { headersMs: TIMEOUT_MS, checkConnectionsMs: 10 } })
  t.teardown(() => served.close())
  const socket = connect(served.port, '127.0.0.1')
  await once(socket, 'connect')
  await sleep(5 * TIMEOUT_MS)
  t.equal(await statusOf(socket), 'HTTP/1.1 200 OK')
})

t.test('a TLS handshake may finish late, unless its CA was removed meanwhile', async (t) => {
  const [kept, removed] = [new CertificateAuthority('kept'), new CertificateAuthority('removed')]
  const fixture = await TlsFixture.open(t, [kept, removed], { ...SLOW_CLIENT_LIMITS, handshakeMs: TIMEOUT_MS })
  const trusted = await beginHandshake(fixture, kept.issue('a'))
  const untrusted = await beginHandshake(fixture, removed.issue('b'))
  fixture.trust([kept])
  await fixture.credentials.reload()
  await sleep(5 * TIMEOUT_MS)
  t.equal(await statusOf(trusted.finish()), 'HTTP/1.1 200 OK')
  t.equal(await statusOf(untrusted.finish()), '')
})

t.test('late TLS handshakes are limited in time and in number', async (t) => {
  for (const limit of [{ slowClientMs: TIMEOUT_MS }, { slowClientsMax: 1 }]) {
    const fixture = await TlsFixture.open(t, [], { ...SLOW_CLIENT_LIMITS, handshakeMs: TIMEOUT_MS, ...limit })
    const [first, second] = [await beginHandshake(fixture), await beginHandshake(fixture)]
    await t.resolves(Promise.race([first.closed, second.closed]), JSON.stringify(limit))
  }
})
