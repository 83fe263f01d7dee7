/** The flags of `serve` that name the certificates of its ports. */
import type { TlsPaths } from '../../tls/index.js'

export const fileFlag = (env: string, help: string) =>
  ({ type: 'string', format: 'path', value: 'FILE', env, help }) as const

export const tlsFlags = {
  'tls-cert': fileFlag(
    'LEASEHOLD_TLS_CERT',
    'the certificate that clients are shown (PEM): they come in over TLS then',
  ),
  'tls-key': fileFlag('LEASEHOLD_TLS_KEY', 'its key'),
  'tls-ca': fileFlag(
    'LEASEHOLD_TLS_CA',
    'authorities of client certificates; while access is off, each client needs one',
  ),
  'peer-tls-cert': fileFlag('LEASEHOLD_PEER_TLS_CERT', 'the certificate that names this member to the others (PEM)'),
  'peer-tls-key': fileFlag('LEASEHOLD_PEER_TLS_KEY', 'its key'),
  'peer-tls-ca': fileFlag('LEASEHOLD_PEER_TLS_CA', 'the authorities of all members'),
} as const

export type TlsWish = { readonly [Name in keyof typeof tlsFlags]: string | undefined }

/** The certificates' files, of the clients' port and of the members'. What tlsFaults has nothing against. */
export function tlsOf(wish: TlsWish): { readonly tls?: TlsPaths; readonly peerTls?: TlsPaths } {
  const tls = pathsOf(wish['tls-cert'], wish['tls-key'], wish['tls-ca'])
  const peerTls = pathsOf(wish['peer-tls-cert'], wish['peer-tls-key'], wish['peer-tls-ca'])
  return { ...(tls !== null && { tls }), ...(peerTls !== null && { peerTls }) }
}

function pathsOf(cert?: string, key?: string, ca?: string): TlsPaths | null {
  return cert === undefined || key === undefined ? null : { cert, key, ...(ca !== undefined && { ca }) }
}

/** What is missing, one sentence each. */
export function tlsFaults(wish: TlsWish): string[] {
  const clients = missing(wish, ['tls-cert', 'tls-key'], ['tls-ca'])
  const members = missing(wish, ['peer-tls-cert', 'peer-tls-key', 'peer-tls-ca'])
  return [
    ...clients.map((name) => `--${name} is missing: TLS needs a certificate and its key`),
    ...members.map((name) => `--${name} is missing: members need a certificate, its key, and the authorities of all`),
  ]
}

function missing(wish: TlsWish, needed: readonly (keyof TlsWish)[], others: readonly (keyof TlsWish)[] = []) {
  const given = [...needed, ...others].some((name) => wish[name] !== undefined)
  return given ? needed.filter((name) => wish[name] === undefined) : []
}
