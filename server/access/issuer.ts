/**
 * Verifies JWTs from one issuer. Its public keys come from a file that is reloaded periodically; the last valid keys
 * stay in use while the file is invalid. It never fetches anything, never accepts a JWT meant for another audience, and
 * never quotes a JWT in an error.
 */
import { ProtocolError } from '@leasehold/protocol'
import { decodeProtectedHeader, errors, type JWTPayload, jwtVerify } from 'jose'
import { LRUCache } from 'lru-cache'
import type { Clock, Telemetry } from '../ports/index.js'
import { ErrorDebounce, type PemFile, readPem } from '../tls/index.js'
import { type IssuerKey, issuerKeysOf } from './issuer-keys.js'
import { hashOf } from './keys.js'
import { ACCESS_LIMITS } from './limits.js'
import { principalIn } from './principals.js'

export interface IssuerOptions {
  readonly keysPath: string
  readonly issuer: string
  readonly audience: string
  /** The claim that names the principal. */
  readonly claim: string
}

export interface Bearer {
  readonly principal: string
  /** Why the JWT is no longer valid, or null while it is. */
  readonly lapsed: () => string | null
}

/** Asymmetric algorithms only. */
const ALGORITHMS = ['RS', 'PS', 'ES']
  .flatMap((kind) => [256, 384, 512].map((bits) => kind + bits))
  .concat('EdDSA', 'Ed25519')
const EXPIRED = 'the token has expired'

const refuse = (detail: string) => new ProtocolError('UNAUTHENTICATED', detail)

export class Issuer {
  readonly #options: IssuerOptions
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  /** Keyed by the hash of the JWT. */
  readonly #verified = new LRUCache<string, Bearer>({ max: ACCESS_LIMITS.tokensKeptMax })
  readonly #errors = new ErrorDebounce()
  #text: string
  #keys: readonly IssuerKey[]
  #reloading = false
  /** Stops reloading the key file. */
  readonly close: () => void

  /** Throws TlsFault. */
  static async read(wish: IssuerOptions, clock: Clock, telemetry: Telemetry): Promise<Issuer> {
    return new Issuer(wish, await readPem(wish.keysPath), clock, telemetry)
  }

  private constructor(wish: IssuerOptions, file: PemFile, clock: Clock, telemetry: Telemetry) {
    this.#options = wish
    this.#clock = clock
    this.#telemetry = telemetry
    this.#text = file.text
    this.#keys = issuerKeysOf(file)
    this.close = clock.every(ACCESS_LIMITS.issuerLookMs, () => void this.look())
  }

  /** Rereads the key file, and switches to its keys if it has changed and is valid. Never rejects. */
  async look(): Promise<void> {
    if (this.#reloading) return
    this.#reloading = true
    let reason = ''
    try {
      const file = await readPem(this.#options.keysPath)
      if (file.text !== this.#text) {
        this.#keys = issuerKeysOf(file)
        this.#text = file.text
        this.#telemetry.log('info', 'issuer keys read', { file: file.path, keys: this.#keys.length })
      }
    } catch (error) {
      reason = (error as Error).message
    }
    if (this.#errors.isNews(reason)) this.#telemetry.log('warn', 'issuer keys refused', { reason, goesOn: true })
    this.#reloading = false
  }

  /** The result of an earlier `verify`, if it is still cached. */
  known(token: string): Bearer | null {
    return this.#verified.get(hashOf(token)) ?? null
  }

  /** Rejects with ProtocolError UNAUTHENTICATED. */
  async verify(token: string): Promise<Bearer> {
    const { issuer, audience, claim } = this.#options
    const times = { currentDate: new Date(this.#clock.wallMs()), clockTolerance: ACCESS_LIMITS.issuerAheadS }
    const options = { issuer, audience, algorithms: ALGORITHMS, requiredClaims: ['exp', claim], ...times }
    const kid = kidOf(token)
    for (const one of this.#keys) {
      if (kid !== undefined && one.kid !== undefined && one.kid !== kid) continue
      const result = await jwtVerify(token, one.key, options).catch((error) => this.#rethrowClaimError(error))
      if (result === null) continue
      const bearer = this.#toVerifiedToken(result.payload, one.print)
      this.#verified.set(hashOf(token), bearer)
      return bearer
    }
    throw refuse("the token is truncated, or its signature matches none of this member's issuer keys")
  }

  /** Claims are checked after the signature, so a claim error is final. After any other, another key may match. */
  #rethrowClaimError(error: unknown): null {
    if (error instanceof errors.JWTExpired) throw refuse(EXPIRED)
    if (!(error instanceof errors.JWTClaimValidationFailed)) return null
    if (error.claim === 'iss') throw refuse(`the token was not issued by ${this.#options.issuer}`)
    if (error.claim === 'aud') throw refuse(`the token is not meant for the audience ${this.#options.audience}`)
    throw refuse(error.claim === 'nbf' ? 'the token is not valid yet' : `the token has no valid ${error.claim} claim`)
  }

  #toVerifiedToken(payload: JWTPayload, print: string): Bearer {
    const { claim } = this.#options
    // Many issuers let users enter any address.
    if (claim === 'email' && String(payload.email_verified) === 'false')
      throw refuse("the token's email is not verified")
    const endMs = payload.exp! * 1_000
    const lapsed = () => {
      if (this.#clock.wallMs() >= endMs) return EXPIRED
      return this.#keys.some((one) => one.print === print) ? null : 'the key that signed the token was removed'
    }
    return { principal: principalIn('token', payload[claim]), lapsed }
  }
}

function kidOf(token: string): unknown {
  try {
    return decodeProtectedHeader(token).kid
  } catch {
    throw refuse('the token is malformed')
  }
}
