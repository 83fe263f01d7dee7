/**
 * Peer sockets with mutual TLS. Each side presents a certificate for its member name, and a side without one receives
 * nothing but a rejection. Members with and without TLS cannot connect to each other, and both log why.
 */
import { connect, createSecureContext, createServer, type TLSSocket } from 'node:tls'
import type { Clock } from '../ports/index.js'
import { type Credentials, Handshakes, namesMember, PeerCertificates } from '../tls/index.js'
import { encodeGreeting, HandshakeError, REFUSED } from './handshake.js'
import { PEER_LIMITS, type PeerLimits } from './limits.js'
import type { Sockets } from './sockets.js'

const MIXED = 'members with and without TLS (--peer-tls-cert) do not mix: stop all, then start all with the same setting'
const SPOKEN_PLAINLY = new Set([
  'ERR_SSL_WRONG_VERSION_NUMBER',
  'ERR_SSL_PACKET_LENGTH_TOO_LONG',
  'ERR_SSL_HTTP_REQUEST',
])

export function tlsSockets(credentials: Credentials, clock: Clock, limits: PeerLimits = PEER_LIMITS): Sockets {
  const visitors = new PeerCertificates(credentials, clock, limits.greetingMsMax)
  let secureContext = createSecureContext(credentials.context)
  credentials.listen(() => {
    secureContext = createSecureContext(credentials.context)
  })
  return {
    ready: 'secureConnect',
    dial({ host, port }) {
      // `verifyPeer` checks the certificate against the member name. The host name is irrelevant.
      const options = { host, port, noDelay: true, secureContext, rejectUnauthorized: false }
      const socket = connect({ ...options, checkServerIdentity: () => undefined })
      socket.once('secureConnect', () => visitors.came(socket))
      return socket
    },
    server(accept, failed) {
      const tls = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: limits.greetingMsMax }
      const server = createServer({ noDelay: true, ...tls, ...credentials.context }, (socket) => {
        if (visitors.came(socket) !== null) accept(socket)
      })
      const handshakes = new Handshakes(server, limits.strangersMax)
      server.on('tlsClientError', (error: NodeJS.ErrnoException, socket: TLSSocket) => {
        const under = handshakes.under(socket)
        const plain = error.code !== undefined && SPOKEN_PLAINLY.has(error.code)
        // Port probes reset the connection; do not log them.
        if (error.code !== 'ECONNRESET')
          failed(under?.remoteAddress ?? 'a closed connection', plain ? MIXED : error.message)
        if (plain) under?.end(encodeGreeting({ kind: 'refused', code: REFUSED.untrusted, detail: MIXED }))
        else under?.destroy()
      })
      server.once(
        'close',
        credentials.listen(() => server.setSecureContext(credentials.context)),
      )
      return server
    },
    faultOf(socket, member) {
      const { fault, names, title } = visitors.of(socket)
      if (fault !== null || member === null || namesMember(names, member)) return fault
      return `the certificate of ${title} was issued for ${names.join(', ') || 'no DNS name'}, not ${member}`
    },
    explain(error, ready) {
      const reason = ready ? error.message : handshakeFault(error)
      return reason === error.message ? error : new Error(reason, { cause: error })
    },
  }
}

function handshakeFault(error: NodeJS.ErrnoException): string {
  if (error.code === 'EPROTO') return MIXED
  const ended = error.code === 'ECONNRESET' || (error instanceof HandshakeError && error.message.startsWith('closed'))
  return ended ? `TLS handshake failed (${error.message}); the peer may run without TLS. ${MIXED}` : error.message
}
