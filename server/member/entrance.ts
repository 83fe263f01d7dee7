/** What a member's flags and address mean for who comes in: its issuer, its key file, and which web pages are kept out. */
import { type FirstKey, type GuardOptions, type IssuerWish, type KeyFile, readFirstKey } from '../access/index.js'
import type { PageRules } from '../http/webpages.js'
import type { Telemetry } from '../ports/index.js'
import type { TlsPaths } from '../tls/index.js'
import { type Address, isLoopback } from './address.js'
import type { Closing } from './certificates.js'
import { realClock } from './clock.js'

export interface EntranceWish {
  readonly address: Address
  /** Where clients reach this member, where that is elsewhere. */
  readonly advertise?: string
  /** Of the clients' port. Left out: it speaks plain HTTP. */
  readonly tls?: TlsPaths
  /** Other machines are served while access is off. */
  readonly insecure?: boolean
  readonly allowedHosts?: readonly string[]
  readonly issuer?: IssuerWish
  readonly keyFile?: KeyFile
}

export interface Entrance {
  readonly guard: Pick<GuardOptions, 'issuer' | 'awaits'>
  readonly pages: PageRules
  readonly firstKey: FirstKey | null
}

/** Throws TlsFault. */
export async function entranceOf(wish: EntranceWish, telemetry: Telemetry, closing: Closing): Promise<Entrance> {
  const firstKey = wish.keyFile === undefined ? null : await readFirstKey(wish.keyFile)
  const issuer =
    wish.issuer && (await (await import('../access/issuer.js')).Issuer.read(wish.issuer, realClock, telemetry))
  closing(async () => issuer?.close())
  return { guard: { issuer, awaits: awaitsOf(wish) }, pages: pagesOf(wish), firstKey }
}

/** Nothing but access would keep other machines out. Without TLS such a member does not start (peering.ts). */
export function awaitsOf({ keyFile, address, tls, insecure }: EntranceWish): GuardOptions['awaits'] {
  if (keyFile !== undefined) return 'file'
  return tls !== undefined && tls.ca === undefined && insecure !== true && !isLoopback(address) ? 'operator' : undefined
}

/** Over TLS no page can lend its name to this member. One that is open to a network has names and proxies that it does not know of. */
export function pagesOf({ address, advertise, tls, allowedHosts = [] }: EntranceWish): PageRules {
  const hosts = allowedHosts.length > 0 || (isLoopback(address) && tls === undefined)
  const own = advertise === undefined ? [] : [new URL(advertise).hostname]
  return { allowed: allowedHosts, own, hosts, origins: hosts || tls !== undefined }
}
