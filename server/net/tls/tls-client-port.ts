/**
 * Creates the HTTPS servers for the client port. They pick up renewed certificates, record each connection's client
 * certificate, and limit the duration and number of TLS handshakes.
 */
import type { RequestListener } from 'node:http'
import { createServer, type Server, type ServerOptions } from 'node:https'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { ERRORS } from '@leasehold/protocol'
import { type Clock, SLOW_CLIENT_LIMITS, type SlowClientLimits, SlowClients } from '../../ports/index.js'
import type { Credentials } from './credentials.js'
import { HandshakeQueue } from './handshake-queue.js'
import { PeerCertificates, type TlsPeer } from './peer-certificates.js'
import { PendingHandshakes } from './pending-handshakes.js'

export interface HandshakeLimits extends SlowClientLimits {
  /** A handshake that takes longer makes its client one of the slow clients. */
  readonly handshakeMs: number
}

const HANDSHAKE_LIMITS: HandshakeLimits = { handshakeMs: 10_000, ...SLOW_CLIENT_LIMITS }
/** High, because all clients of a failed member reconnect at once. */
const HANDSHAKES_MAX = 8_192

const PLAIN_HTTP_PROBLEM = JSON.stringify({
  title: ERRORS.INVALID_ARGUMENT.title,
  status: 400,
  detail: 'this port uses TLS: use https:// instead of http://',
  code: 'INVALID_ARGUMENT',
  retryable: false,
})
const PLAIN_HTTP_RESPONSE = [
  'HTTP/1.1 400 Bad Request',
  'Content-Type: application/problem+json',
  'Connection: close',
  `Content-Length: ${PLAIN_HTTP_PROBLEM.length}`,
  '',
  PLAIN_HTTP_PROBLEM,
].join('\r\n')

/** Inserts the queue before Node's own connection listener, which starts the TLS handshake. */
function installQueue(server: Server, queue: HandshakeQueue): void {
  const listeners = server.listeners('connection')
  server.removeAllListeners('connection')
  server.on('connection', (socket: Socket) =>
    queue.enqueue(socket, () => {
      for (const listener of listeners) listener.call(server, socket)
    }),
  )
}

export class TlsClientPort {
  readonly #credentials: Credentials
  readonly #clock: Clock
  readonly #limits: HandshakeLimits
  /** Null if client certificates are not requested. */
  readonly #peerCertificates: PeerCertificates | null

  constructor(credentials: Credentials, clock: Clock, limits = HANDSHAKE_LIMITS) {
    this.#credentials = credentials
    this.#clock = clock
    this.#limits = limits
    const longestHandshakeMs = limits.handshakeMs + limits.slowClientMs
    this.#peerCertificates =
      credentials.authorities === null ? null : new PeerCertificates(credentials, clock, longestHandshakeMs)
  }

  /** Like `https.createServer`, with this port's TLS settings. `handshakesMax` lowers the limit while memory is short. */
  createServer(options: ServerOptions, listener: RequestListener, handshakesMax = () => HANDSHAKES_MAX): Server {
    const requestCert = this.#peerCertificates !== null
    // Health checks need no certificate, so the requirement is enforced per request.
    const tls = { requestCert, rejectUnauthorized: false, handshakeTimeout: this.#limits.handshakeMs }
    const server = createServer({ noDelay: true, ...options, ...tls, ...this.#credentials.context }, listener)
    installQueue(server, new HandshakeQueue(this.#clock))
    const handshakes = new PendingHandshakes(server, () => Math.min(HANDSHAKES_MAX, handshakesMax()))
    // Node's version ignores connections that are still in the handshake, and a silent one would delay shutdown.
    const closeAll = server.closeAllConnections.bind(server)
    server.closeAllConnections = () => {
      closeAll()
      handshakes.destroyAll()
    }
    const slow = new SlowClients<TLSSocket>(this.#clock, this.#limits, (socket) => socket.destroy())
    server.on('secureConnection', (socket) => slow.delete(socket))
    // The default listener would treat the error as a malformed HTTP request and respond on the failed connection.
    server.removeAllListeners('tlsClientError')
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
      if (error.code === 'ERR_SSL_HTTP_REQUEST') handshakes.rawSocket(socket)?.end(PLAIN_HTTP_RESPONSE)
      else if (error.code === 'ERR_TLS_HANDSHAKE_TIMEOUT') slow.add(socket.once('close', () => slow.delete(socket)))
      else socket.destroy()
    })
    if (this.#peerCertificates !== null)
      server.prependListener('secureConnection', (socket) => this.#peerCertificates?.register(socket))
    const stop = this.#credentials.onChange(() => server.setSecureContext(this.#credentials.context))
    server.once('close', stop)
    return server
  }

  /** The TLS identity of a request's socket; null if client certificates are not requested. */
  peerOf(socket: Socket): TlsPeer | null {
    return this.#peerCertificates?.get(socket) ?? null
  }
}
