/** Interprets and validates `--cluster` and `--peer-listen`. Pure. */
import { type Address, formatAddress, isLoopback, parseAddress } from '../peers/index.js'
import { type ListedMember, parseCluster } from './cluster-list.js'

export interface Peering {
  /** The members of a new cluster, including this one. For an existing cluster, where to look for the others. */
  readonly cluster: readonly ListedMember[]
  /** The address of the peer port; null for a standalone server. */
  readonly listen: Address | null
  /** The address that other members dial. */
  readonly advertised: string
}

/** The member cannot take part in a cluster with the flags and directory that it was started with. */
export class PeeringError extends Error {
  override readonly name = 'PeeringError'
}

/** A server without other members. */
export const STANDALONE: Peering = { cluster: [], listen: null, advertised: '127.0.0.1:7421' }

export interface PeeringOptions {
  readonly name: string
  readonly listen: string
  readonly 'peer-listen': string | undefined
  readonly cluster: string | undefined
  readonly insecure: boolean
  /** Set if the client port uses TLS. */
  readonly 'tls-cert'?: string | undefined
  /** Set if the peer port uses mutual TLS. */
  readonly 'peer-tls-ca'?: string | undefined
}

/** Each value must already be syntactically valid. */
export function parsePeering(flags: PeeringOptions): Peering {
  const cluster = flags.cluster === undefined ? [] : parseCluster(flags.cluster)
  const own = cluster.find(({ member }) => member === flags.name)
  const peerListen = flags['peer-listen'] === undefined ? undefined : parseAddress(flags['peer-listen'])
  const listen = peerListen ?? own?.address ?? null
  const advertised = own?.address ?? peerListen
  return { cluster, listen, advertised: advertised === undefined ? STANDALONE.advertised : formatAddress(advertised) }
}

/** Returns one message for each conflict between the address flags. Each value must already be syntactically valid. */
export function validatePeering(flags: PeeringOptions): string[] {
  const { cluster, listen } = parsePeering(flags)
  const errors: string[] = []
  if (cluster.length > 0 && !cluster.some(({ member }) => member === flags.name)) {
    const names = cluster.map(({ member }) => member).join(', ')
    errors.push(`--cluster lists ${names}, but not this member, ${flags.name}: add it, or correct --name`)
  }
  if (cluster.length === 0 && listen?.port === 0) {
    errors.push('--peer-listen with port 0 needs --cluster: other members could not discover the port')
  }
  const client = parseAddress(flags.listen)
  if (listen !== null && listen.port !== 0 && listen.port === client.port && listen.host === client.host) {
    errors.push(`--listen and --peer-listen are both ${flags.listen}: use separate addresses for clients and peers`)
  }
  if (flags.insecure) return errors
  if (flags['tls-cert'] === undefined && !isLoopback(client))
    errors.push(exposedPortError('--listen', client, 'set --tls-cert and enable authentication'))
  if (listen !== null && flags['peer-tls-ca'] === undefined && !isLoopback(listen))
    errors.push(exposedPortError('--peer-listen', listen, 'set --peer-tls-cert on all members'))
  return errors
}

const exposedPortError = (flag: string, address: Address, help: string): string =>
  `${flag} ${formatAddress(address)} can be reached from other machines, which would have full access: ` +
  `${help}, or pass --insecure if the network is protected by other means`
