/**
 * Verifies JWTs from one issuer. Its public keys come from a file that is reloaded periodically; the last valid keys
 * stay in use while the file is invalid. It never fetches anything, never accepts a JWT meant for another audience, and
 * never quotes a JWT in an error.
 */
import { decodeProtectedHeader, errors, type JWTPayload, jwtVerify } from 'jose'
import { LRUCache } from 'lru-cache'
import type { Clock, Telemetry } from '../ports/index.js'
import { ErrorDebounce, type PemFile, readPem } from '../tls/index.js'
import { type IssuerKey, parseIssuerKeys } from './issuer-keys.js'
import { hashKey } from './keys.js'
import { ACCESS_LIMITS } from './limits.js'
import { toPrincipal, unauthenticated } from './principals.js'

export interface IssuerOptions {
  readonly keysPath: string
  readonly issuer: string
  readonly audience: string
  /** The claim that names the principal. */
  readonly claim: string
}

export interface VerifiedToken {
  readonly principal: string
  /** Why the JWT is no longer valid, or null while it is. */
  readonly invalidReason: () => string | null
}

/** Asymmetric algorithms only. */
const ALGORITHMS = ['RS', 'PS', 'ES']
  .flatMap((kind) => [256, 384, 512].map((bits) => kind + bits))
  .concat('EdDSA', 'Ed25519')
const EXPIRED = 'the token has expired'

export class Issuer {
  readonly #options: IssuerOptions
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  /** Keyed by the hash of the JWT. */
  readonly #verified = new LRUCache<string, VerifiedToken>({ max: ACCESS_LIMITS.cachedTokensMax })
  readonly #errors = new ErrorDebounce()
  #text: string
  #keys: readonly IssuerKey[]
  #reloading = false
  /** Stops reloading the key file. */
  readonly close: () => void

  /** Throws TlsFileError. */
  static async read(options: IssuerOptions, clock: Clock, telemetry: Telemetry): Promise<Issuer> {
    return new Issuer(options, await readPem(options.keysPath), clock, telemetry)
  }

  private constructor(options: IssuerOptions, file: PemFile, clock: Clock, telemetry: Telemetry) {
    this.#options = options
    this.#clock = clock
    this.#telemetry = telemetry
    this.#text = file.text
    this.#keys = parseIssuerKeys(file)
    this.close = clock.every(ACCESS_LIMITS.issuerReloadMs, () => void this.reload())
  }

  /** Rereads the key file, and switches to its keys if it has changed and is valid. Never rejects. */
  async reload(): Promise<void> {
    if (this.#reloading) return
    this.#reloading = true
    let reason = ''
    try {
      const file = await readPem(this.#options.keysPath)
      if (file.text !== this.#text) {
        this.#keys = parseIssuerKeys(file)
        this.#text = file.text
        this.#telemetry.log('info', 'issuer keys read', { file: file.path, keys: this.#keys.length })
      }
    } catch (error) {
      reason = (error as Error).message
    }
    if (this.#errors.shouldReport(reason)) this.#telemetry.log('warn', 'issuer keys refused', { reason, goesOn: true })
    this.#reloading = false
  }

  /** The result of an earlier `verify`, if it is still cached. */
  cached(token: string): VerifiedToken | null {
    return this.#verified.get(hashKey(token)) ?? null
  }

  /** Rejects with ProtocolError UNAUTHENTICATED. */
  async verify(token: string): Promise<VerifiedToken> {
    const { issuer, audience, claim } = this.#options
    const times = { currentDate: new Date(this.#clock.wallMs()), clockTolerance: ACCESS_LIMITS.issuerClockSkewS }
    const options = { issuer, audience, algorithms: ALGORITHMS, requiredClaims: ['exp', claim], ...times }
    const kid = kidOf(token)
    for (const candidate of this.#keys) {
      if (kid !== undefined && candidate.kid !== undefined && candidate.kid !== kid) continue
      const result = await jwtVerify(token, candidate.key, options).catch((error) => this.#rethrowClaimError(error))
      if (result === null) continue
      const verified = this.#toVerifiedToken(result.payload, candidate.fingerprint)
      this.#verified.set(hashKey(token), verified)
      return verified
    }
    throw unauthenticated("the token is truncated, or its signature matches none of this member's issuer keys")
  }

  /** Claims are checked after the signature, so a claim error is final. After any other, another key may match. */
  #rethrowClaimError(error: unknown): null {
    if (error instanceof errors.JWTExpired) throw unauthenticated(EXPIRED)
    if (!(error instanceof errors.JWTClaimValidationFailed)) return null
    const { issuer, audience } = this.#options
    if (error.claim === 'iss') throw unauthenticated(`the token was not issued by ${issuer}`)
    if (error.claim === 'aud') throw unauthenticated(`the token is not meant for the audience ${audience}`)
    if (error.claim === 'nbf') throw unauthenticated('the token is not valid yet')
    throw unauthenticated(`the token has no valid ${error.claim} claim`)
  }

  #toVerifiedToken(payload: JWTPayload, fingerprint: string): VerifiedToken {
    const { claim } = this.#options
    // Many issuers let users enter any address.
    if (claim === 'email' && String(payload.email_verified) === 'false')
      throw unauthenticated("the token's email is not verified")
    const endMs = payload.exp! * 1_000
    const invalidReason = () => {
      if (this.#clock.wallMs() >= endMs) return EXPIRED
      return this.#keys.some((key) => key.fingerprint === fingerprint)
        ? null
        : 'the key that signed the token was removed'
    }
    return { principal: toPrincipal('token', payload[claim]), invalidReason }
  }
}

function kidOf(token: string): unknown {
  try {
    return decodeProtectedHeader(token).kid
  } catch {
    throw unauthenticated('the token is malformed')
  }
}
