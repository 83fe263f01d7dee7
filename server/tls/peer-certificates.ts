/**
 * Who is at the other end of TLS connections, by the certificate that was shown. A connection whose authority is taken away ends. Here is what access
 * control asks about a request's socket.
 */
import type { X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { chainsTo, endMsOf, titleOf } from '@leasehold/protocol'
import type { Clock } from '../ports/index.js'
import type { Credentials } from './credentials.js'
import { dnsNamesOf } from './pem.js'

export interface Visitor {
  /** The names that its certificate proves. */
  readonly names: readonly string[]
  /** Whom the certificate is about, for people. */
  readonly title: string
  /** Why it proves nothing; null where it does. */
  readonly fault: string | null
  readonly certificate: X509Certificate | null
  /** After this, its next request should use a new connection, which presents the client's current certificate. Since 1970. */
  readonly reconnectMs: number
}

/** What Node calls it, for people. */
const FAULTS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'has expired',
  CERT_NOT_YET_VALID: 'is not valid yet',
  INVALID_PURPOSE: 'does not allow this use (its extended key usage)',
}
const STRANGE = 'is of an authority that is not known here'

const NOBODY: Visitor = {
  names: [],
  title: 'nobody',
  fault: 'no certificate was shown',
  certificate: null,
  reconnectMs: 0,
}

const TAKEN_AWAY = 'the authority of its certificate was taken away'

/** A peer's certificates after this many are ignored. */
const CHAIN_MAX = 10

/** Longer than the keep-alive timeout plus a usual request, so that no request arrives after the certificate has expired. */
const RECONNECT_BEFORE_END_MS = 120_000
/** Bounds how long a busy connection keeps a certificate that its client has replaced. */
const RECONNECT_AFTER_MS = 60_000

/** Of so many connections a turn of the loop checks the authority. */
const CHECKED_AT_ONCE = 100

export class PeerCertificates {
  readonly #credentials: Credentials
  readonly #clock: Clock
  readonly #handshakeMs: number
  readonly #known = new Map<Socket, Visitor>()
  /** Until then a handshake may end that began with the authorities of before. */
  #doubtUntilMs = Number.NEGATIVE_INFINITY

  /** `handshakeMs`: no handshake takes longer. */
  constructor(credentials: Credentials, clock: Clock, handshakeMs: number) {
    this.#credentials = credentials
    this.#clock = clock
    this.#handshakeMs = handshakeMs
    credentials.listen((removed) => {
      if (removed) this.#judgeAgain()
    })
  }

  /** Whoever has just shown who he is. Null where the connection is ended, since it rests on what was taken away meanwhile. */
  came(socket: TLSSocket): Visitor | null {
    const visitor = visitorOf(socket, this.#clock.wallMs())
    if (this.#clock.monotonicMs() < this.#doubtUntilMs && !this.#rests(visitor)) {
      socket.destroy(new Error(TAKEN_AWAY))
      return null
    }
    this.#known.set(socket, visitor)
    socket.once('close', () => this.#known.delete(socket))
    if (visitor.fault === null) socket.once('close', this.#credentials.opened(chainOf(visitor.certificate!)))
    return visitor
  }

  /** Nobody, where the connection never came. */
  of(socket: Socket): Visitor {
    return this.#known.get(socket) ?? NOBODY
  }

  #rests({ certificate, fault }: Visitor): boolean {
    const { authorities } = this.#credentials
    return (
      fault !== null || authorities === null || chainsTo(certificate!, authorities.certificates, chainOf(certificate!))
    )
  }

  /** There may be very many. */
  #judgeAgain(): void {
    this.#doubtUntilMs = this.#clock.monotonicMs() + this.#handshakeMs
    const all = [...this.#known]
    const some = (): void => {
      for (const [socket, visitor] of all.splice(-CHECKED_AT_ONCE))
        if (!this.#rests(visitor)) socket.destroy(new Error(TAKEN_AWAY))
      if (all.length > 0) this.#clock.soon(some)
    }
    some()
  }
}

/** What the peer sent. Node links the certificates in that order, whether or not one issued the other. */
function chainOf(certificate: X509Certificate): X509Certificate[] {
  const chain = [certificate]
  for (let next = certificate.issuerCertificate; next && chain.length < CHAIN_MAX; next = next.issuerCertificate)
    chain.push(next)
  return chain
}

function visitorOf(socket: TLSSocket, nowMs: number): Visitor {
  // `authorized` alone proves nothing: Node also sets it for a resumed session that began without a certificate.
  const certificate = socket.getPeerX509Certificate()
  if (certificate === undefined) return NOBODY
  const title = titleOf(certificate)
  if (!socket.authorized) {
    const fault = `the certificate of ${title} ${FAULTS[String(socket.authorizationError)] ?? STRANGE}`
    return { ...NOBODY, title, fault, certificate }
  }
  const reconnectMs = Math.min(nowMs + RECONNECT_AFTER_MS, endMsOf(certificate) - RECONNECT_BEFORE_END_MS)
  return { names: dnsNamesOf(certificate), title, fault: null, certificate, reconnectMs }
}
