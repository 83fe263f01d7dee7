/**
 * Judges the texts of certificates, keys and authorities before anybody rests on them. Whatever is wrong is a TlsFault, which names the
 * file and says what to do. Reads nothing.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { createSecureContext } from 'node:tls'

/** A file that cannot be used. */
export class TlsFault extends Error {
  override readonly name = 'TlsFault'
}

export interface PemFile {
  readonly path: string
  readonly text: string
}

/** A certificate with those that lead from it to its authority, and its key. */
export interface Identity {
  readonly cert: PemFile
  readonly key: PemFile
  readonly chain: readonly [X509Certificate, ...X509Certificate[]]
}

export interface Authorities {
  readonly file: PemFile
  readonly certificates: readonly X509Certificate[]
}

export type Use = 'server' | 'client'

/** Extended key usage, by the name that openssl has for it. */
const USES: Readonly<Record<Use, { readonly oid: string; readonly name: string }>> = {
  server: { oid: '1.3.6.1.5.5.7.3.1', name: 'serverAuth' },
  client: { oid: '1.3.6.1.5.5.7.3.2', name: 'clientAuth' },
}

const BLOCK = /-----BEGIN ([A-Z0-9 ]+)-----[\s\S]*?-----END \1-----/g

/** Throws TlsFault. `nowMs`: since 1970. */
export function identityOf(cert: PemFile, key: PemFile, uses: readonly Use[], nowMs: number): Identity {
  const [own, ...others] = certificatesOf(cert)
  const chain = [own!, ...others] as const
  checkTime(cert.path, own!, nowMs)
  for (const use of uses) checkUse(cert.path, own!, use)
  if (!own!.checkPrivateKey(keyOf(key))) {
    const misplaced = others.some((one) => one.checkPrivateKey(keyOf(key)))
    const help = misplaced ? `: put its own certificate first in ${cert.path}` : `: it is the key of another one`
    throw new TlsFault(`${key.path}: does not fit the certificate in ${cert.path}${help}`)
  }
  checkUsable(cert.path, { cert: cert.text, key: key.text })
  return { cert, key, chain }
}

/** Throws TlsFault. An authority that is over is passed over, as long as there is another one. */
export function authoritiesOf(file: PemFile, nowMs: number): Authorities {
  const certificates = certificatesOf(file)
  const other = certificates.find((one) => !one.ca && !one.checkIssued(one))
  if (other !== undefined) {
    throw new TlsFault(`${file.path}: ${titleOf(other)} is no authority: put here whose certificates sign others`)
  }
  if (certificates.every((one) => Date.parse(one.validTo) < nowMs)) checkTime(file.path, certificates[0]!, nowMs)
  if (!certificates.some(({ subject, issuer }) => subject === issuer))
    throw new TlsFault(`${file.path}: holds no root: add the authority at the top of the chain`)
  checkUsable(file.path, { ca: file.text })
  return { file, certificates }
}

/** Who a certificate is about, for people. */
export function titleOf({ subject, subjectAltName = '' }: X509Certificate): string {
  return (subject ?? '').replaceAll('\n', ', ') || subjectAltName || 'a certificate without a name'
}

/** The DNS names that a certificate is for. */
export const dnsNamesOf = (certificate: X509Certificate): readonly string[] => altNamesOf(certificate, 'DNS')

export function altNamesOf({ subjectAltName = '' }: X509Certificate, kind: 'DNS' | 'URI'): readonly string[] {
  // Names with anything odd in them stand in quotes, and could look like several.
  const plain = subjectAltName.replaceAll(/"(?:[^"\\]|\\.)*"/g, '')
  return plain.split(', ').flatMap((name) => (name.startsWith(`${kind}:`) && name.length > 4 ? [name.slice(4)] : []))
}

/** A member is named by its name, alone or with a domain behind it. */
export function namesMember(names: readonly string[], member: string): boolean {
  return names.some((name) => name === member || name.startsWith(`${member}.`))
}

function certificatesOf({ path, text }: PemFile): X509Certificate[] {
  const begun = [...text.matchAll(/-----BEGIN ([A-Z0-9 ]+)-----/g)]
  if (begun.length === 0) throw new TlsFault(`${path}: ${whyNoPem(text)}`)
  const whole = [...text.matchAll(BLOCK)]
  if (whole.length < begun.length) throw new TlsFault(`${path}: is cut off, or damaged: a part of it has no end`)
  const blocks = whole.flatMap(([block, kind]) => (kind === 'CERTIFICATE' ? [block] : []))
  if (blocks.length === 0) throw new TlsFault(`${path}: holds a ${begun[0]![1]!.toLowerCase()}, and no certificate`)
  return blocks.map((block, i) => {
    try {
      return new X509Certificate(block)
    } catch {
      throw new TlsFault(`${path}: is damaged: certificate ${i + 1} cannot be read`)
    }
  })
}

function whyNoPem(text: string): string {
  if (text.trim() === '') return 'is empty'
  return 'holds nothing in PEM form (-----BEGIN ...-----): openssl x509 -inform der makes that of a DER file'
}

function keyOf({ path, text }: PemFile): KeyObject {
  try {
    return createPrivateKey(text)
  } catch (error) {
    if (/ENCRYPTED/.test(text)) {
      const help = `openssl pkey -in ${path} -out FILE writes it without`
      throw new TlsFault(`${path}: is encrypted, and there is no passphrase: ${help}`)
    }
    if (!text.includes('-----BEGIN ')) throw new TlsFault(`${path}: ${whyNoPem(text)}`)
    if (!/PRIVATE KEY-----/.test(text)) throw new TlsFault(`${path}: holds no private key`)
    throw new TlsFault(`${path}: is cut off, or damaged: its key cannot be read`, { cause: error })
  }
}

function checkTime(path: string, certificate: X509Certificate, nowMs: number): void {
  const { validFrom, validTo } = certificate
  const clock = `it is ${new Date(nowMs).toISOString()} by this machine's clock`
  if (nowMs > Date.parse(validTo))
    throw new TlsFault(`${path}: ${titleOf(certificate)} expired at ${validTo}; ${clock}`)
  if (nowMs < Date.parse(validFrom))
    throw new TlsFault(`${path}: ${titleOf(certificate)} is not valid before ${validFrom}; ${clock}`)
}

function checkUse(path: string, certificate: X509Certificate, use: Use): void {
  // Without the extension it may be used for everything.
  const allowed = certificate.keyUsage as readonly string[] | undefined
  const { oid, name } = USES[use]
  if (allowed === undefined || allowed.includes(oid)) return
  throw new TlsFault(`${path}: does not allow ${use} use: its extended key usage lacks ${name}`)
}

/** What TLS itself has against it: a weak key, say. */
function checkUsable(path: string, parts: Parameters<typeof createSecureContext>[0]): void {
  try {
    createSecureContext(parts)
  } catch (error) {
    throw new TlsFault(`${path}: cannot be used: ${(error as Error).message}`, { cause: error })
  }
}
