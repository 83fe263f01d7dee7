/** X.509 path building and validity checks, for files and open connections. OpenSSL verifies the TLS handshakes. */

/** The part of Node's X509Certificate that is used here. */
export interface Certificate {
  readonly subject: string | undefined
  readonly issuer: string | undefined
  readonly subjectAltName: string | undefined
  readonly validFrom: string
  readonly validTo: string
  readonly ca: boolean
  /** The extended key usage, as OIDs. Undefined allows every use. */
  readonly keyUsage: readonly string[] | undefined
  readonly fingerprint256: string
  readonly raw: Uint8Array
  readonly publicKey: unknown
  checkIssued(issuer: Certificate): boolean
  checkPrivateKey(key: unknown): boolean
  verify(publicKey: unknown): boolean
  toString(): string
}

// biome-ignore lint/style/noRestrictedGlobals: parsing a date reads no clock
const parseTime = Date.parse

export const expiryMsOf = ({ validTo }: Certificate): number => parseTime(validTo)

export const isValidAt = (certificate: Certificate, nowMs: number): boolean =>
  parseTime(certificate.validFrom) <= nowMs && nowMs <= expiryMsOf(certificate)

export const hasExpired = (certificate: Certificate, nowMs: number): boolean => nowMs > expiryMsOf(certificate)

/** Explains why a certificate is not valid now. Omits the current time, so that repeats produce the same message. */
export function explainInvalidTime(certificate: Certificate, nowMs: number): string {
  const { validFrom, validTo } = certificate
  const what = hasExpired(certificate, nowMs) ? `expired at ${validTo}` : `is not valid before ${validFrom}`
  return `${titleOf(certificate)} ${what}, by this machine's clock`
}

/** A root CA, or a self-signed server or client certificate. */
export const isSelfSigned = (certificate: Certificate): boolean =>
  certificate.subject === certificate.issuer && (!certificate.ca || certificate.checkIssued(certificate))

export const isCa = (certificate: Certificate): boolean => certificate.ca || isSelfSigned(certificate)

export const hasIssued = (issuer: Certificate, certificate: Certificate): boolean =>
  certificate.checkIssued(issuer) && isCa(issuer) && certificate.verify(issuer.publicKey)

/** The certificate, its issuer, and so on. Among several issuers, prefers valid ones, then the last to expire. */
export function buildPath<C extends Certificate>(certificate: C, candidates: readonly C[], nowMs: number): C[] {
  if (isSelfSigned(certificate)) return [certificate]
  const others = candidates.filter((one) => one.fingerprint256 !== certificate.fingerprint256)
  const [issuer] = others
    .filter((one) => hasIssued(one, certificate))
    .sort((a, b) => Number(isValidAt(b, nowMs)) - Number(isValidAt(a, nowMs)) || expiryMsOf(b) - expiryMsOf(a))
  return issuer === undefined ? [certificate] : [certificate, ...buildPath(issuer, others, nowMs)]
}

/**
 * The part of a path that verifiers need. They stop at the first CA that they trust, so an expired certificate is
 * harmless above one: typically a root's cross-signature by an older root.
 *
 * `trusted` are the CAs that verifiers are taken to have, and `known` all those in the CA file. If neither settles it,
 * the leaf's own issuer is needed, and an expired certificate further up is taken for a cross-signature.
 */
export function neededPath<C extends Certificate>(
  path: readonly C[],
  { trusted, known }: { readonly trusted: readonly Certificate[]; readonly known: readonly Certificate[] },
  nowMs: number,
): readonly C[] {
  const at = path.findIndex((one, index) => index > 0 && hasExpired(one, nowMs))
  if (at < 0) return path
  const below = path.slice(0, at)
  if (below.some((one) => trusted.some((ca) => isValidAt(ca, nowMs) && hasIssued(ca, one)))) return below
  return at === 1 || path.slice(at).some((one) => known.some((ca) => hasIssued(ca, one))) ? path : below
}

/** Whether signatures lead from the certificate to one of the authorities, through `intermediates` in any order. */
export function chainsTo(
  certificate: Certificate,
  authorities: readonly Certificate[],
  intermediates: readonly Certificate[],
): boolean {
  const reached = new Set([certificate])
  for (const one of reached) {
    if (authorities.some((ca) => ca.fingerprint256 === one.fingerprint256 || hasIssued(ca, one))) return true
    for (const other of intermediates) if (!reached.has(other) && hasIssued(other, one)) reached.add(other)
  }
  return false
}

/** The certificate's subject, for messages. */
export function titleOf({ subject, subjectAltName }: Certificate): string {
  return subject?.replaceAll('\n', ', ') || subjectAltName || 'a certificate without a name'
}

/** Node's error codes for a certificate that no trusted CA has issued. */
export const UNKNOWN_CA_CODES: ReadonlySet<unknown> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'CERT_SIGNATURE_FAILURE',
])
