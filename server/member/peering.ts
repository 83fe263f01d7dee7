/**
 * What `serve` was told about the other members: whether there are any, where they come in, and where they find this one. All
 * that does not go together is named at once. Pure.
 */
import { type Address, isLoopback, parseAddress } from './address.js'
import { addressText, type ListedMember, parseCluster } from './cluster-list.js'

export interface Peering {
  /** The members that form a new cluster, this one among them; of a cluster that is formed already, where to find others. */
  readonly cluster: readonly ListedMember[]
  /** Where the other members come in; null for a server that is alone. */
  readonly listen: Address | null
  /** Where the others find this one. */
  readonly advertised: string
}

/** Thrown if the member cannot take its place in a cluster as it was started. */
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
  /** Clients come in over TLS. */
  readonly 'tls-cert'?: string | undefined
  /** Members show certificates. */
  readonly 'peer-tls-ca'?: string | undefined
}

/** The values must have their formats. */
export function peeringOf(wish: PeeringOptions): Peering {
  const cluster = wish.cluster === undefined ? [] : parseCluster(wish.cluster)
  const own = cluster.find(({ member }) => member === wish.name)
  const told = wish['peer-listen'] === undefined ? undefined : parseAddress(wish['peer-listen'])
  const listen = told ?? own?.address ?? null
  const advertised = own?.address ?? told
  return { cluster, listen, advertised: advertised === undefined ? ALONE.advertised : addressText(advertised) }
}

/** Everything about the addresses that does not go together, one sentence each. The values must have their formats. */
export function peeringFaults(wish: PeeringOptions): string[] {
  const { cluster, listen } = peeringOf(wish)
  const faults: string[] = []
  if (cluster.length > 0 && !cluster.some(({ member }) => member === wish.name)) {
    const names = cluster.map(({ member }) => member).join(', ')
    faults.push(
      `--cluster lists ${names}, but not this member, ${wish.name}: add it, or say which one this is (--name)`,
    )
  }
  if (cluster.length === 0 && listen?.port === 0) {
    faults.push('--peer-listen with port 0 needs --cluster: nobody else could learn the port')
  }
  const client = parseAddress(wish.listen)
  if (listen !== null && listen.port !== 0 && listen.port === client.port && listen.host === client.host) {
    faults.push(
      `--listen and --peer-listen are both ${wish.listen}: clients and members come in at addresses of their own`,
    )
  }
  if (wish.insecure) return faults
  if (wish['tls-cert'] === undefined && !isLoopback(client))
    faults.push(openFault('--listen', client, 'give it a certificate (--tls-cert) and switch access on'))
  if (listen !== null && wish['peer-tls-ca'] === undefined && !isLoopback(listen))
    faults.push(openFault('--peer-listen', listen, 'have members show certificates (--peer-tls-cert)'))
  return faults
}

const openFault = (flag: string, address: Address, help: string): string =>
  `${flag} ${addressText(address)} can be reached from other machines, and whoever does may do everything there: ` +
  `${help}, or say --insecure if the network is guarded by other means`
