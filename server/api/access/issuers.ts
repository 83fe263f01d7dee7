/** The JWT issuers that a member trusts. Routes each JWT to the one issuer that may verify it, and caches the result. */
import { decodeJwt, decodeProtectedHeader, type JWTPayload, type ProtectedHeaderParameters } from 'jose'
import { LRUCache } from 'lru-cache'
import type { Clock, Telemetry } from '../../ports/index.js'
import { Issuer, type VerifiedToken } from './issuer.js'
import type { IssuerOptions } from './issuer-options.js'
import { hasKeys, IssuerReadiness, type IssuerReadinessOptions, NO_KEYS_YET } from './issuer-readiness.js'
import { KeySet } from './key-set.js'
import { hashKey } from './keys.js'
import { ACCESS_LIMITS } from './limits.js'
import { quoteClaim, unauthenticated } from './principals.js'

export class Issuers {
  readonly #issuers: readonly Issuer[]
  /** Keyed by the hash of the JWT. */
  readonly #verified: LRUCache<string, VerifiedToken>
  #readiness: IssuerReadiness | null = null

  /** Throws TlsFileError. */
  static async start(
    all: readonly IssuerOptions[],
    clock: Clock,
    telemetry: Telemetry,
    cacheBytes: number = ACCESS_LIMITS.cacheBytesMax,
  ): Promise<Issuers> {
    const issuers = new Issuers(all, clock, telemetry, cacheBytes)
    try {
      for (const { keySet } of issuers.#issuers) await keySet.start()
    } catch (error) {
      issuers.close()
      throw error
    }
    return issuers
  }

  private constructor(all: readonly IssuerOptions[], clock: Clock, telemetry: Telemetry, cacheBytes: number) {
    this.#verified = new LRUCache({
      max: ACCESS_LIMITS.cachedTokensMax,
      maxSize: Math.min(cacheBytes, ACCESS_LIMITS.cacheBytesMax),
      sizeCalculation: ({ principal, groups }) => ACCESS_LIMITS.cachedTokenBytes + principal.length + groups.length,
    })
    const report = () =>
      telemetry.gauge('jwt_issuers_failing', this.#issuers.filter(({ keySet }) => keySet.failing).length)
    this.#issuers = all.map((options) => new Issuer(options, new KeySet(options, clock, telemetry, report), clock))
  }

  get keySets(): readonly KeySet[] {
    return this.#issuers.map(({ keySet }) => keySet)
  }

  /** Whether this member has keys of any issuer. */
  get hasKeys(): boolean {
    return hasKeys(this.keySets)
  }

  /** Why clients should not be sent here, or null. */
  get unreadyReason(): string | null {
    if (this.#readiness !== null) return this.#readiness.unreadyReason
    return this.hasKeys ? null : NO_KEYS_YET
  }

  /** Until this is called, a member without keys is unready. */
  watchCluster(options: IssuerReadinessOptions): void {
    this.#readiness = new IssuerReadiness(this.keySets, options)
  }

  close(): void {
    this.#readiness?.close()
    for (const { keySet } of this.#issuers) keySet.close()
  }

  /** Refreshes every issuer's keys now. Never rejects. */
  async refresh(): Promise<void> {
    await Promise.all(this.#issuers.map(({ keySet }) => keySet.refresh()))
  }

  /** The result of an earlier `verify`, if it is still cached. */
  cached(token: string): VerifiedToken | null {
    return this.#verified.get(hashKey(token)) ?? null
  }

  /** Rejects with ProtocolError UNAUTHENTICATED, or NO_QUORUM if the JWT's key cannot be fetched. */
  async verify(token: string): Promise<VerifiedToken> {
    const { claims, header } = decodeUnverified(token)
    const { iss } = claims
    // Issuers may share an `iss`, as Kubernetes clusters do by default. Their audiences then differ.
    const named = this.#issuers.filter(({ options }) => options.issuer === iss)
    const issuer = named.find((one) => one.isAudienceOf(claims)) ?? named[0]
    if (issuer === undefined)
      throw unauthenticated(`the token was not issued by a trusted issuer: its iss claim is ${quoteClaim(iss)}`)
    const verified = await issuer.verify(token, header)
    this.#verified.set(hashKey(token), verified)
    return verified
  }
}

function decodeUnverified(token: string): { claims: JWTPayload; header: ProtectedHeaderParameters } {
  try {
    return { claims: decodeJwt(token), header: decodeProtectedHeader(token) }
  } catch {
    throw unauthenticated('the token is malformed')
  }
}
