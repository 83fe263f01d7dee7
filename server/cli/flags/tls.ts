/** The TLS flags of `serve`, for the client port and the peer port. */
import type { PeerTls } from '../../member/certificates.js'
import type { TlsPaths } from '../../net/tls/index.js'

export const fileFlag = (env: string, help: string) => ({ type: 'string', format: 'path', env, help }) as const

export const tlsFlags = {
  'tls-cert': fileFlag('LEASEHOLD_TLS_CERT', 'server certificate (PEM); enables TLS for clients'),
  'tls-key': fileFlag('LEASEHOLD_TLS_KEY', 'private key for --tls-cert'),
  'tls-ca': fileFlag(
    'LEASEHOLD_TLS_CA',
    'CA certificates that verify client certificates; while authentication is disabled, every client must present one',
  ),
  'peer-tls-cert': fileFlag(
    'LEASEHOLD_PEER_TLS_CERT',
    'certificate that identifies this member to other members (PEM)',
  ),
  'peer-tls-key': fileFlag('LEASEHOLD_PEER_TLS_KEY', 'private key for --peer-tls-cert'),
  'peer-tls-ca': fileFlag('LEASEHOLD_PEER_TLS_CA', 'CA certificates that verify all members'),
  'peer-tls-wildcard': {
    type: 'string',
    env: 'LEASEHOLD_PEER_TLS_WILDCARD',
    help: 'wildcard DNS name of a certificate that all members share; only certificates with that name are members',
  },
} as const

const WILDCARD_NAME = /^(?=.{3,253}$)\*(\.[a-z0-9_-]{1,63})+$/i

type TlsSettings = { readonly [Name in keyof typeof tlsFlags]: string | undefined }

/** The settings must have passed `validateTlsSettings`. */
export function toTlsOptions(settings: TlsSettings): { readonly tls?: TlsPaths; readonly peerTls?: PeerTls } {
  const tls = toPaths(settings['tls-cert'], settings['tls-key'], settings['tls-ca'])
  const peerTls = toPaths(settings['peer-tls-cert'], settings['peer-tls-key'], settings['peer-tls-ca'])
  const wildcard = settings['peer-tls-wildcard']?.toLowerCase()
  return {
    ...(tls !== null && { tls }),
    ...(peerTls !== null && { peerTls: { ...peerTls, ...(wildcard !== undefined && { wildcard }) } }),
  }
}

export function toPaths(cert?: string, key?: string, ca?: string): TlsPaths | null {
  return cert === undefined || key === undefined ? null : { cert, key, ...(ca !== undefined && { ca }) }
}

/** Returns one message per missing or malformed flag. */
export function validateTlsSettings(settings: TlsSettings): string[] {
  const clients = missingFlags(settings, ['tls-cert', 'tls-key'], ['tls-ca'])
  const members = missingFlags(settings, ['peer-tls-cert', 'peer-tls-key', 'peer-tls-ca'], ['peer-tls-wildcard'])
  const wildcard = settings['peer-tls-wildcard']
  return [
    ...clients.map((name) => `--${name} is missing: TLS needs a certificate and its key`),
    ...members.map((name) => `--${name} is missing: TLS between members needs a certificate, its key and a CA`),
    ...(wildcard === undefined || WILDCARD_NAME.test(wildcard)
      ? []
      : [`--peer-tls-wildcard ${wildcard} is not a wildcard DNS name: use the form '*.leasehold.default.svc'`]),
  ]
}

function missingFlags(
  settings: TlsSettings,
  needed: readonly (keyof TlsSettings)[],
  others: readonly (keyof TlsSettings)[] = [],
) {
  const given = [...needed, ...others].some((name) => settings[name] !== undefined)
  return given ? needed.filter((name) => settings[name] === undefined) : []
}
