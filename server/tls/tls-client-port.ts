/**
 * Creates the HTTPS servers for the client port. They pick up renewed certificates, record each connection's client
 * certificate, and limit the duration and number of TLS handshakes.
 */
import type { RequestListener, ServerOptions } from 'node:http'
import { createServer, type Server } from 'node:https'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { ERRORS } from '@leasehold/protocol'
import type { Clock } from '../ports/index.js'
import type { Credentials } from './credentials.js'
import { HandshakeLine } from './handshake-queue.js'
import { Handshakes } from './pending-handshakes.js'
import { PeerCertificates, type Visitor } from './peer-certificates.js'

const HANDSHAKE_MS = 10_000
/** High, because all clients of a failed member reconnect at once. */
const HANDSHAKES_MAX = 8_192

const PLAIN = JSON.stringify({
  title: ERRORS.INVALID_ARGUMENT.title,
  status: 400,
  detail: 'this port uses TLS: use https:// instead of http://',
  code: 'INVALID_ARGUMENT',
  retryable: false,
})
const ANSWER = [
  'HTTP/1.1 400 Bad Request',
  'Content-Type: application/problem+json',
  'Connection: close',
  `Content-Length: ${PLAIN.length}`,
  '',
  PLAIN,
].join('\r\n')

/** Inserts the queue before Node's own connection listener, which starts the TLS handshake. */
function lineUp(server: Server, line: HandshakeLine): void {
  const listeners = server.listeners('connection')
  server.removeAllListeners('connection')
  server.on('connection', (socket: Socket) =>
    line.enter(socket, () => {
      for (const listener of listeners) listener.call(server, socket)
    }),
  )
}

export class ClientPort {
  readonly #credentials: Credentials
  readonly #clock: Clock
  /** Null if client certificates are not requested. */
  readonly #peerCertificates: PeerCertificates | null

  constructor(credentials: Credentials, clock: Clock) {
    this.#credentials = credentials
    this.#clock = clock
    this.#peerCertificates = credentials.authorities === null ? null : new PeerCertificates(credentials, clock, HANDSHAKE_MS)
  }

  /** Like `https.createServer`, with this port's TLS settings. */
  createServer(options: ServerOptions, listener: RequestListener): Server {
    const asks = this.#peerCertificates !== null
    // Health checks need no certificate, so the requirement is enforced per request.
    const tls = { requestCert: asks, rejectUnauthorized: false, handshakeTimeout: HANDSHAKE_MS }
    const server = createServer({ noDelay: true, ...options, ...tls, ...this.#credentials.context }, listener)
    lineUp(server, new HandshakeLine(this.#clock))
    const handshakes = new Handshakes(server, HANDSHAKES_MAX)
    // Node's version ignores connections that are still in the handshake, and a silent one would delay shutdown.
    const closeAll = server.closeAllConnections.bind(server)
    server.closeAllConnections = () => {
      closeAll()
      handshakes.endAll()
    }
    // The default listener would treat the error as a malformed HTTP request and respond on the failed connection.
    server.removeAllListeners('tlsClientError')
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
      if (error.code === 'ERR_SSL_HTTP_REQUEST') handshakes.under(socket)?.end(ANSWER)
      else socket.destroy()
    })
    if (this.#peerCertificates !== null) server.prependListener('secureConnection', (socket) => this.#peerCertificates?.came(socket))
    const stop = this.#credentials.listen(() => server.setSecureContext(this.#credentials.context))
    server.once('close', stop)
    return server
  }

  /** The TLS identity of a request's socket; null if client certificates are not requested. */
  visitorOf(socket: Socket): Visitor | null {
    return this.#peerCertificates?.of(socket) ?? null
  }
}
