/**
 * Connections between members over TLS. Each side shows a certificate that names its member, and nothing is said to anybody who did not. A member
 * with TLS and one without do not understand each other, and both say so.
 */
import { connect, createSecureContext, createServer, type TLSSocket } from 'node:tls'
import type { Clock } from '../ports/index.js'
import { type Credentials, Handshakes, namesMember, PeerCertificates } from '../tls/index.js'
import { encodeGreeting, HandshakeError, REFUSED } from './handshake.js'
import { PEER_LIMITS, type PeerLimits } from './limits.js'
import type { Sockets } from './sockets.js'

const MIXED = 'members with TLS (--peer-tls-cert) and without it do not mix: stop all, and start all alike'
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
      // Whom it leads to is judged by faultOf: members have names of their own, wherever they are.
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
        // Without a word: monitoring looks whether the port is open.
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
      return `the certificate of ${title} names ${names.join(', ') || 'nobody'}, not ${member}`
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
  return ended ? `no TLS came about (${error.message}): does it run without? ${MIXED}` : error.message
}
