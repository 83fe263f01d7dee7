/**
 * Signed tokens (JWT) of one issuer. Its keys stand in a file, which is read again when it changes; what was good stays in use until something good
 * takes its place. Must never fetch anything, take a token that is meant for another service, or repeat a part of one.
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
  /** The one that names the principal. */
  readonly claim: string
}

export interface Bearer {
  readonly principal: string
  /** Why the token is good no more; null while it is. */
  readonly lapsed: () => string | null
}

/** With public keys alone. */
const ALGORITHMS = ['RS', 'PS', 'ES']
  .flatMap((kind) => [256, 384, 512].map((bits) => kind + bits))
  .concat('EdDSA', 'Ed25519')
const EXPIRED = 'the token has expired'

const refuse = (detail: string) => new ProtocolError('UNAUTHENTICATED', detail)

export class Issuer {
  readonly #wish: IssuerOptions
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  /** By the hash of their token. */
  readonly #verified = new LRUCache<string, Bearer>({ max: ACCESS_LIMITS.tokensKeptMax })
  readonly #faults = new ErrorDebounce()
  #text: string
  #keys: readonly IssuerKey[]
  #looking = false
  /** The file is not looked at any more. */
  readonly close: () => void

  /** Throws TlsFault. */
  static async read(wish: IssuerOptions, clock: Clock, telemetry: Telemetry): Promise<Issuer> {
    return new Issuer(wish, await readPem(wish.keysPath), clock, telemetry)
  }

  private constructor(wish: IssuerOptions, file: PemFile, clock: Clock, telemetry: Telemetry) {
    this.#wish = wish
    this.#clock = clock
    this.#telemetry = telemetry
    this.#text = file.text
    this.#keys = issuerKeysOf(file)
    this.close = clock.every(ACCESS_LIMITS.issuerLookMs, () => void this.look())
  }

  /** Reads the file, and takes what is new and good. Never rejects. */
  async look(): Promise<void> {
    if (this.#looking) return
    this.#looking = true
    let reason = ''
    try {
      const file = await readPem(this.#wish.keysPath)
      if (file.text !== this.#text) {
        this.#keys = issuerKeysOf(file)
        this.#text = file.text
        this.#telemetry.log('info', 'issuer keys read', { file: file.path, keys: this.#keys.length })
      }
    } catch (error) {
      reason = (error as Error).message
    }
    if (this.#faults.isNews(reason)) this.#telemetry.log('warn', 'issuer keys refused', { reason, goesOn: true })
    this.#looking = false
  }

  /** Of a token that was verified before; null for any other. */
  known(token: string): Bearer | null {
    return this.#verified.get(hashOf(token)) ?? null
  }

  /** Rejects with ProtocolError UNAUTHENTICATED. */
  async verify(token: string): Promise<Bearer> {
    const { issuer, audience, claim } = this.#wish
    const times = { currentDate: new Date(this.#clock.wallMs()), clockTolerance: ACCESS_LIMITS.issuerAheadS }
    const options = { issuer, audience, algorithms: ALGORITHMS, requiredClaims: ['exp', claim], ...times }
    const kid = kidOf(token)
    for (const one of this.#keys) {
      if (kid !== undefined && one.kid !== undefined && one.kid !== kid) continue
      const result = await jwtVerify(token, one.key, options).catch((error) => this.#unlessClaims(error))
      if (result === null) continue
      const bearer = this.#bearer(result.payload, one.print)
      this.#verified.set(hashOf(token), bearer)
      return bearer
    }
    throw refuse('the token is cut off, or signed by no key of the issuer that this member has')
  }

  /** Claims are judged only behind a good signature. Whatever else is wrong, another key may fit. */
  #unlessClaims(error: unknown): null {
    if (error instanceof errors.JWTExpired) throw refuse(EXPIRED)
    if (!(error instanceof errors.JWTClaimValidationFailed)) return null
    if (error.claim === 'iss') throw refuse(`the token is not of the issuer ${this.#wish.issuer}`)
    if (error.claim === 'aud') throw refuse(`the token is not meant for the audience ${this.#wish.audience}`)
    throw refuse(error.claim === 'nbf' ? 'the token is not valid yet' : `the token has no good claim ${error.claim}`)
  }

  #bearer(payload: JWTPayload, print: string): Bearer {
    const { claim } = this.#wish
    // At many issuers people type in whatever address they like.
    if (claim === 'email' && String(payload.email_verified) === 'false')
      throw refuse("the token's email is not verified")
    const endMs = payload.exp! * 1_000
    const lapsed = () => {
      if (this.#clock.wallMs() >= endMs) return EXPIRED
      return this.#keys.some((one) => one.print === print) ? null : 'the key that signed the token was taken away'
    }
    return { principal: principalIn('token', payload[claim]), lapsed }
  }
}

function kidOf(token: string): unknown {
  try {
    return decodeProtectedHeader(token).kid
  } catch {
    throw refuse('the token cannot be read')
  }
}
