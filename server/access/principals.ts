/** Principals of certificates and tokens. Must never give two different names the same principal. */
import type { X509Certificate } from 'node:crypto'
import { LIMITS, ProtocolError, REALM } from '@leasehold/protocol'
import { altNamesOf } from '../tls/index.js'

/** All but visible ASCII, and `%`, `,` and `*`, is written as in URLs. Throws ProtocolError UNAUTHENTICATED. */
export function principalIn(realm: keyof typeof REALM, name: unknown): string {
  if (typeof name !== 'string' || name === '' || /\p{Surrogate}/u.test(name))
    throw new ProtocolError('UNAUTHENTICATED', `the ${realm} names nobody`)
  const principal = REALM[realm] + name.replace(/[^!-~]|[%,]/gu, encodeURIComponent).replaceAll('*', '%2A')
  if (principal.length <= LIMITS.nameBytesMax) return principal
  throw new ProtocolError('UNAUTHENTICATED', `the name in the ${realm} is over ${LIMITS.nameBytesMax} bytes long`)
}

/** By its first URI (a SPIFFE id, say), else its first DNS name, else its common name. Throws as principalIn does. */
export function principalOfCertificate(certificate: X509Certificate): string {
  const [name] = [...altNamesOf(certificate, 'URI'), ...altNamesOf(certificate, 'DNS')]
  return principalIn('certificate', name ?? commonNameOf(certificate))
}

/** The first one, unescaped. `subject` is no use here: it escapes commas and other characters. */
const commonNameOf = (certificate: X509Certificate): unknown => [certificate.toLegacyObject().subject?.CN].flat()[0]
