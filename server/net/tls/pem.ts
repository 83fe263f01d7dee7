/** Binds the protocol package's certificate reader to Node's crypto, and extracts subject alternative names. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { type Authorities as AuthoritiesOf, CertificateReader, type Identity as IdentityOf } from '@leasehold/protocol'

export { type PemFile, TlsFileError } from '@leasehold/protocol'

export type Identity = IdentityOf<X509Certificate>
export type Authorities = AuthoritiesOf<X509Certificate>

export const certificateReader = new CertificateReader({
  X509Certificate,
  createPrivateKey,
  createSecureContext,
  atob,
  btoa,
})

/** The DNS names that a certificate is for. */
export const dnsNamesOf = (certificate: X509Certificate): readonly string[] => altNamesOf(certificate, 'DNS')

export function altNamesOf({ subjectAltName = '' }: X509Certificate, kind: 'DNS' | 'URI'): readonly string[] {
  // Node writes a name with special characters as a JSON string with escaped commas, so splitting is safe.
  return subjectAltName
    .split(', ')
    .flatMap((entry) => (entry.startsWith(`${kind}:`) && entry.length > 4 ? [entry.slice(4)] : []))
    .map((name) => (name.startsWith('"') ? (JSON.parse(name) as string) : name))
}

/**
 * Returns why a trusted certificate with these DNS names does not belong to `member`, or null if it does. One name must
 * be the member's, alone or followed by a domain; a null `member` accepts any.
 *
 * With `wildcard`, in lowercase, only that literal name counts, for every member. Member names do not count then: a
 * shared CA may have issued `n1.other.svc` to another workload.
 */
export function memberMismatch(names: readonly string[], member: string | null, wildcard?: string): string | null {
  const issued = `was issued for ${names.join(', ') || 'no DNS name'}`
  if (wildcard !== undefined)
    return names.some((name) => name.toLowerCase() === wildcard)
      ? null
      : `${issued}, not ${wildcard}, which --peer-tls-wildcard requires`
  if (member === null || names.some((name) => name === member || name.startsWith(`${member}.`))) return null
  const shared = names.find((name) => name.startsWith('*.'))
  const hint =
    shared === undefined
      ? `it needs a DNS name (subject alternative name) that is ${member} or begins with "${member}."`
      : `if all members share it, set --peer-tls-wildcard '${shared}' on each`
  return `${issued}, not ${member}: ${hint}`
}
