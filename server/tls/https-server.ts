/**
 * HTTPS servers of the clients' port. They follow the certificate's files, and know of each connection who shows himself. The handshake is bounded
 * in time and number.
 */
import type { RequestListener, ServerOptions } from 'node:http'
import { createServer, type Server } from 'node:https'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { ERRORS } from '@leasehold/protocol'
import type { Clock } from '../ports/index.js'
import type { Credentials } from './credentials.js'
import { HandshakeLine } from './handshake-queue.js'
import { Handshakes } from './handshakes.js'
import { PeerCertificates, type Visitor } from './peer-certificates.js'

const HANDSHAKE_MS = 10_000
/** Many clients that lost a member come at once. */
const HANDSHAKES_MAX = 8_192

const PLAIN = JSON.stringify({
  title: ERRORS.INVALID_ARGUMENT.title,
  status: 400,
  detail: 'this port speaks TLS: say https:// instead of http://',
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

/** Puts the line in front of Node's own listener, which begins the handshake. */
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
  /** Null: nobody is asked for a certificate. */
  readonly #visitors: PeerCertificates | null

  constructor(credentials: Credentials, clock: Clock) {
    this.#credentials = credentials
    this.#clock = clock
    this.#visitors = credentials.authorities === null ? null : new PeerCertificates(credentials, clock, HANDSHAKE_MS)
  }

  /** As node's, with TLS. */
  createServer(options: ServerOptions, listener: RequestListener): Server {
    const asks = this.#visitors !== null
    // Who shows nothing may ask whether the member lives, so that is settled for each request.
    const tls = { requestCert: asks, rejectUnauthorized: false, handshakeTimeout: HANDSHAKE_MS }
    const server = createServer({ noDelay: true, ...options, ...tls, ...this.#credentials.context }, listener)
    lineUp(server, new HandshakeLine(this.#clock))
    const handshakes = new Handshakes(server, HANDSHAKES_MAX)
    // Node's own knows only those behind their handshake, and a silent one would hold up a shutdown.
    const closeAll = server.closeAllConnections.bind(server)
    server.closeAllConnections = () => {
      closeAll()
      handshakes.endAll()
    }
    // Otherwise it is taken for a request that cannot be read, and answered over a connection that never stood.
    server.removeAllListeners('tlsClientError')
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
      if (error.code === 'ERR_SSL_HTTP_REQUEST') handshakes.under(socket)?.end(ANSWER)
      else socket.destroy()
    })
    if (this.#visitors !== null) server.prependListener('secureConnection', (socket) => this.#visitors?.came(socket))
    const stop = this.#credentials.listen(() => server.setSecureContext(this.#credentials.context))
    server.once('close', stop)
    return server
  }

  /** Who is at the other end of a request's socket; null where nobody is asked. */
  visitorOf(socket: Socket): Visitor | null {
    return this.#visitors?.of(socket) ?? null
  }
}
