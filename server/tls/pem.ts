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

/** Whether one of the DNS names is the member's name, alone or followed by a domain. */
export function matchesMember(names: readonly string[], member: string): boolean {
  return names.some((name) => name === member || name.startsWith(`${member}.`))
}
