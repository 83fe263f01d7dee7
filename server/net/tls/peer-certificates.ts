/** Records the certificate identity of each TLS connection, and closes the connections whose CA is removed. */
import type { X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { chainsTo, expiryMsOf, titleOf } from '@leasehold/protocol'
import type { Clock } from '../../ports/index.js'
import type { Credentials } from './credentials.js'
import { dnsNamesOf } from './pem.js'

export interface TlsPeer {
  /** The DNS names that the certificate proves. */
  readonly names: readonly string[]
  /** The certificate's subject, for messages. */
  readonly subject: string
  /** Why the certificate is missing or untrusted; null if it is verified. */
  readonly error: string | null
  readonly certificate: X509Certificate | null
  /** After this Unix time, the client should reconnect so that it presents its current certificate. */
  readonly reconnectMs: number
}

/** Messages for Node's verification error codes. */
const VERIFY_ERRORS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'has expired',
  CERT_NOT_YET_VALID: 'is not valid yet',
  INVALID_PURPOSE: 'does not allow this use (its extended key usage)',
}
const UNKNOWN_CA = 'was issued by an unknown CA'

const ANONYMOUS: TlsPeer = {
  names: [],
  subject: 'anonymous',
  error: 'no certificate was presented',
  certificate: null,
  reconnectMs: 0,
}

const CA_REMOVED = "the CA of the peer's certificate was removed"

/** A peer's certificates after this many are ignored. */
const CHAIN_MAX = 10

/** Longer than the keep-alive timeout plus a typical request, so that none arrives after the certificate expires. */
const RECONNECT_BEFORE_END_MS = 120_000
/** Bounds how long a busy connection keeps a certificate that its client has replaced. */
const RECONNECT_AFTER_MS = 60_000

/** Connections rechecked per event-loop iteration. */
const RECHECK_BATCH = 100

export class PeerCertificates {
  readonly #credentials: Credentials
  readonly #clock: Clock
  readonly #handshakeMs: number
  readonly #peers = new Map<Socket, TlsPeer>()
  /** Until this time, a finishing handshake may have started before a CA was removed. */
  #recheckUntilMs = Number.NEGATIVE_INFINITY

  /** `handshakeMs` is the TLS handshake timeout. */
  constructor(credentials: Credentials, clock: Clock, handshakeMs: number) {
    this.#credentials = credentials
    this.#clock = clock
    this.#handshakeMs = handshakeMs
    credentials.onChange((removed) => {
      if (removed) this.#recheckAll()
    })
  }

  /** Records a finished handshake. If its CA was removed meanwhile, closes the connection and returns null. */
  register(socket: TLSSocket): TlsPeer | null {
    const peer = identifyPeer(socket, this.#clock.wallMs())
    if (this.#clock.monotonicMs() < this.#recheckUntilMs && !this.#mayStayConnected(peer)) {
      socket.destroy(new Error(CA_REMOVED))
      return null
    }
    this.#peers.set(socket, peer)
    socket.once('close', () => this.#peers.delete(socket))
    if (peer.error === null) socket.once('close', this.#credentials.trackConnection(chainOf(peer.certificate!)))
    return peer
  }

  /** The connection's identity; anonymous if it was never registered. */
  get(socket: Socket): TlsPeer {
    return this.#peers.get(socket) ?? ANONYMOUS
  }

  /** False if the certificate was verified, but no longer chains to a trusted CA. */
  #mayStayConnected({ certificate, error }: TlsPeer): boolean {
    const { authorities } = this.#credentials
    return (
      error !== null || authorities === null || chainsTo(certificate!, authorities.certificates, chainOf(certificate!))
    )
  }

  /** Works in slices, because there may be tens of thousands of connections. */
  #recheckAll(): void {
    this.#recheckUntilMs = this.#clock.monotonicMs() + this.#handshakeMs
    const all = [...this.#peers]
    const checkBatch = (): void => {
      for (const [socket, peer] of all.splice(-RECHECK_BATCH))
        if (!this.#mayStayConnected(peer)) socket.destroy(new Error(CA_REMOVED))
      if (all.length > 0) this.#clock.soon(checkBatch)
    }
    checkBatch()
  }
}

/** What the peer sent. Node links the certificates in that order, whether or not one issued the other. */
function chainOf(certificate: X509Certificate): X509Certificate[] {
  const chain = [certificate]
  for (let next = certificate.issuerCertificate; next && chain.length < CHAIN_MAX; next = next.issuerCertificate)
    chain.push(next)
  return chain
}

function identifyPeer(socket: TLSSocket, nowMs: number): TlsPeer {
  // `authorized` alone proves nothing: Node also sets it for a resumed session that began without a certificate.
  const certificate = socket.getPeerX509Certificate()
  if (certificate === undefined) return ANONYMOUS
  const subject = titleOf(certificate)
  if (!socket.authorized) {
    const error = `the certificate of ${subject} ${VERIFY_ERRORS[String(socket.authorizationError)] ?? UNKNOWN_CA}`
    return { ...ANONYMOUS, subject, error, certificate }
  }
  const reconnectMs = Math.min(nowMs + RECONNECT_AFTER_MS, expiryMsOf(certificate) - RECONNECT_BEFORE_END_MS)
  return { names: dnsNamesOf(certificate), subject, error: null, certificate, reconnectMs }
}
