/** Interprets and validates `--cluster` and `--peer-listen`. Pure. */
import { type Address, isLoopback, parseAddress } from './address.js'
import { addressText, type ListedMember, parseCluster } from './cluster-list.js'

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
export const ALONE: Peering = { cluster: [], listen: null, advertised: '127.0.0.1:7421' }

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
export function peeringOf(wish: PeeringOptions): Peering {
  const cluster = wish.cluster === undefined ? [] : parseCluster(wish.cluster)
  const own = cluster.find(({ member }) => member === wish.name)
  const told = wish['peer-listen'] === undefined ? undefined : parseAddress(wish['peer-listen'])
  const listen = told ?? own?.address ?? null
  const advertised = own?.address ?? told
  return { cluster, listen, advertised: advertised === undefined ? ALONE.advertised : addressText(advertised) }
}

/** Returns one message for each conflict between the address flags. Each value must already be syntactically valid. */
export function peeringFaults(wish: PeeringOptions): string[] {
  const { cluster, listen } = peeringOf(wish)
  const faults: string[] = []
  if (cluster.length > 0 && !cluster.some(({ member }) => member === wish.name)) {
    const names = cluster.map(({ member }) => member).join(', ')
    faults.push(`--cluster lists ${names}, but not this member, ${wish.name}: add it, or correct --name`)
  }
  if (cluster.length === 0 && listen?.port === 0) {
    faults.push('--peer-listen with port 0 needs --cluster: other members could not discover the port')
  }
  const client = parseAddress(wish.listen)
  if (listen !== null && listen.port !== 0 && listen.port === client.port && listen.host === client.host) {
    faults.push(`--listen and --peer-listen are both ${wish.listen}: use separate addresses for clients and peers`)
  }
  if (wish.insecure) return faults
  if (wish['tls-cert'] === undefined && !isLoopback(client))
    faults.push(openFault('--listen', client, 'set --tls-cert and enable authentication'))
  if (listen !== null && wish['peer-tls-ca'] === undefined && !isLoopback(listen))
    faults.push(openFault('--peer-listen', listen, 'set --peer-tls-cert on all members'))
  return faults
}

const openFault = (flag: string, address: Address, help: string): string =>
  `${flag} ${addressText(address)} can be reached from other machines, which would have full access: ` +
  `${help}, or pass --insecure if the network is protected by other means`
