/**
 * Who asks, and what he may. A pass belongs to a session or to one HTTP request, and judges by the keys and roles that are applied at that moment.
 * Must never allow anything by a role that has changed since, and a refusal never depends on whether a name exists.
 */
import { type AuditEvent, isOfPool, ProtocolError, Rights, VERBS, type Verb } from '@leasehold/protocol'
import type { Replica } from '../replica/index.js'

/** How somebody has shown who he is. */
export interface Authentication {
  readonly by: 'key' | 'certificate' | 'token'
  /** Of a key: its id. */
  readonly key?: string
  /** Of the others: why it proves nothing any more; null while it does. */
  readonly invalidReason?: () => string | null
}

export const NO_CREDENTIAL = 'access is on: show a key, a token or a client certificate'

const ALL_RIGHTS = new Rights([{ name: '', version: 0, principals: [], rules: [{ prefix: '', verbs: VERBS }] }])
const NO_RIGHTS = new Rights([])

export class AuthContext {
  readonly principal: string
  /** Null: he came in while access was off, under whatever name he liked. */
  readonly authentication: Authentication | null
  readonly #replica: Pick<Replica, 'state'>
  #edition: symbol | null = null
  #rights = NO_RIGHTS
  /** Once it is void, it stays so. */
  #fault: string | null = null

  constructor(replica: Pick<Replica, 'state'>, principal: string, authentication: Authentication | null = null) {
    this.#replica = replica
    this.principal = principal
    this.authentication = authentication
  }

  get rights(): Rights {
    const { access } = this.#replica.state
    if (access.edition === this.#edition) return this.#rights
    this.#edition = access.edition
    const { authentication } = this
    if (authentication === null && access.on) this.#fault ??= NO_CREDENTIAL
    if (authentication?.key !== undefined && access.key(authentication.key)?.principal !== this.principal)
      this.#fault ??= 'the key was revoked'
    if (this.#fault !== null) this.#rights = NO_RIGHTS
    else this.#rights = authentication === null ? ALL_RIGHTS : access.rightsOf(this.principal)
    return this.#rights
  }

  /** Whether it is good for nothing any more. Whoever keeps a pass asks at least once a second: only this reads a clock. */
  isInvalid(): boolean {
    this.#fault ??= this.authentication?.invalidReason?.() ?? null
    if (this.#fault !== null) this.#rights = NO_RIGHTS
    return this.rights === NO_RIGHTS
  }

  /** Throws ProtocolError UNAUTHENTICATED. */
  assertValid(): void {
    if (this.isInvalid()) throw new ProtocolError('UNAUTHENTICATED', this.#fault!)
  }

  may(verb: Verb, name: string): boolean {
    return this.rights.may(verb, name)
  }

  /** `or`: a verb that does as well. Throws ProtocolError FORBIDDEN, UNAUTHENTICATED. */
  authorize(verb: Verb, name: string, alternative?: Verb): void {
    if (!this.may(verb, name) && (alternative === undefined || !this.may(alternative, name)))
      throw this.deniedError(verb, name)
  }

  /** Whether one of the verbs is allowed on some name with this prefix. */
  mayAny(verbs: readonly Verb[], prefix: string): boolean {
    return verbs.some((verb) => this.rights.within(verb, prefix).length > 0)
  }

  /** Throws ProtocolError FORBIDDEN, UNAUTHENTICATED. */
  authorizeAny(verbs: readonly Verb[], prefix: string): void {
    if (!this.mayAny(verbs, prefix)) throw this.deniedError(verbs[0]!, prefix)
  }

  /** Says what was missing. */
  deniedError(verb: Verb, name: string): ProtocolError {
    if (this.#fault !== null) return new ProtocolError('UNAUTHENTICATED', this.#fault)
    const on = name === '' ? '' : ` on ${name}`
    return new ProtocolError('FORBIDDEN', `${this.principal} lacks ${verb.replace(':', ' ')}${on}`)
  }

  /** In the history. Changes of access are shown to those who may read all of it, whatever name they have. */
  mayReadEvent({ cause, name }: AuditEvent): boolean {
    return this.may('history:read', cause === 'access' ? '' : name)
  }

  /** In a watch: who may read something may also hear that it changes. */
  mayWatchEvent(event: AuditEvent): boolean {
    if (this.mayReadEvent(event)) return true
    if (event.cause === 'access') return false
    return this.may(isOfPool(event) ? 'pool:read' : event.cause === 'quota' ? 'quota:read' : 'lease:read', event.name)
  }
}

/** Finds out who shows this credential, or none, under this name. Throws, or rejects with, ProtocolError. */
export type Authenticate = (credential: string | null, name: string) => AuthContext | Promise<AuthContext>
