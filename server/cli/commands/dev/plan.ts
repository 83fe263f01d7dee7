/** Plans a local cluster: each member's name, addresses, data directory and command line. */
import { join } from 'node:path'

export interface PlannedMember {
  readonly name: string
  readonly url: string
  /** HOST:PORT. */
  readonly peerAddress: string
  readonly args: readonly string[]
}

export interface DevOptions {
  readonly members: number
  /** The first member's client port. Its peer port is the next one, followed by the other members' pairs. */
  readonly port: number
  readonly data: string
  readonly logLevel: string
  /** If absent, TLS is off and the authentication setting is left unchanged. */
  readonly secrets?: SecretFiles | undefined
}

export type SecretFiles = ReturnType<typeof secretFilesIn>

export function secretFilesIn(data: string) {
  const path = (name: string) => join(data, 'secure', name)
  return {
    ca: path('ca.crt'),
    cert: path('members.crt'),
    key: path('members.key'),
    admin: path('admin.key'),
    clientCert: path('client.crt'),
    clientKey: path('client.key'),
  }
}

function secureFlags({ ca, cert, key, admin }: SecretFiles) {
  const members = { 'peer-tls-cert': cert, 'peer-tls-key': key, 'peer-tls-ca': ca }
  return { 'tls-cert': cert, 'tls-key': key, 'tls-ca': ca, ...members, 'access-init-file': admin }
}

const HOST = '127.0.0.1'
const PORTS_PER_MEMBER = 2

/** The highest port that the cluster uses. */
export function lastPort({ members, port }: Pick<DevOptions, 'members' | 'port'>): number {
  return port + PORTS_PER_MEMBER * members - 1
}

export function planMembers(options: DevOptions): readonly PlannedMember[] {
  const members = Array.from({ length: options.members }, (_, at) => {
    const port = options.port + PORTS_PER_MEMBER * at
    return { name: `n${at + 1}`, address: `${HOST}:${port}`, peerAddress: `${HOST}:${port + 1}` }
  })
  const cluster = members.map(({ name, peerAddress }) => `${name}=${peerAddress}`).join(',')
  return members.map(({ name, address, peerAddress }) => {
    const settings = { name, data: join(options.data, name), listen: address, cluster, 'log-level': options.logLevel }
    const all = { ...settings, ...(options.secrets && secureFlags(options.secrets)), 'log-format': 'json' }
    const flags = Object.entries(all).flatMap(([flag, value]) => [`--${flag}`, value])
    return { name, url: `${options.secrets ? 'https' : 'http'}://${address}`, peerAddress, args: ['serve', ...flags] }
  })
}
