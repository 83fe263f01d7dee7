/** Derives a member's authentication settings from its flags: JWT issuer, admin key file, Origin and Host checks. */
import { readdir } from 'node:fs/promises'
import { type FirstKey, type GuardOptions, type IssuerOptions, type KeyFile, readFirstKey } from '../access/index.js'
import type { OriginRules } from '../http/request/origin-check.js'
import type { Telemetry } from '../ports/index.js'
import type { TlsPaths } from '../tls/index.js'
import { type Address, isLoopback } from './address.js'
import type { Closing } from './certificates.js'
import { realClock } from './clock.js'
import type { Peering } from './peering.js'

export interface AuthOptions {
  readonly address: Address
  /** The URL at which clients reach this member, if it differs from `address`. */
  readonly advertise?: string
  /** TLS files for the client port. If omitted, the port serves plain HTTP. */
  readonly tls?: TlsPaths
  /** Serve other machines even while authentication is disabled. */
  readonly insecure?: boolean
  readonly allowedHosts?: readonly string[]
  readonly issuer?: IssuerOptions
  readonly keyFile?: KeyFile
}

export interface AuthConfig {
  readonly auth: Pick<GuardOptions, 'issuer' | 'awaits'>
  readonly originRules: OriginRules
  readonly firstKey: FirstKey | null
}

interface Origin {
  readonly dataPath: string
  readonly peering?: Peering
}

/** Whether this member has data, or may get it from other members. */
async function mayHaveState({ dataPath, peering }: Origin): Promise<boolean> {
  return (peering?.listen ?? null) !== null || (await readdir(dataPath).catch(() => [])).length > 0
}

/** Throws TlsFault. */
export async function entranceOf(
  wish: AuthOptions & Origin,
  telemetry: Telemetry,
  closing: Closing,
): Promise<AuthConfig> {
  const firstKey = wish.keyFile === undefined ? null : await readFirstKey(wish.keyFile, await mayHaveState(wish))
  const issuer =
    wish.issuer && (await (await import('../access/issuer.js')).Issuer.read(wish.issuer, realClock, telemetry))
  closing(async () => issuer?.close())
  return { auth: { issuer, awaits: awaitsOf(wish) }, originRules: pagesOf(wish), firstKey }
}

/**
 * What must enable authentication before the member serves, if anything. An operator must if only authentication would
 * keep other machines out. Without TLS, such a member does not start at all (peering.ts).
 */
export function awaitsOf({ keyFile, address, tls, insecure }: AuthOptions): GuardOptions['awaits'] {
  if (keyFile !== undefined) return 'file'
  return tls !== undefined && tls.ca === undefined && insecure !== true && !isLoopback(address) ? 'operator' : undefined
}

/**
 * TLS rules out DNS rebinding, so it needs no Host check. A member exposed to a network has names and proxies that it
 * does not know, so it checks the Host only against an explicit list.
 */
export function pagesOf({ address, advertise, tls, allowedHosts = [] }: AuthOptions): OriginRules {
  const hosts = allowedHosts.length > 0 || (isLoopback(address) && tls === undefined)
  const own = advertise === undefined ? [] : [new URL(advertise).hostname]
  return { allowed: allowedHosts, own, checksHost: hosts, checksOrigin: hosts || tls !== undefined }
}
