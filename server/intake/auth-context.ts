/**
 * Who asks, and what he may. A pass belongs to a session or to one HTTP request, and judges by the keys and roles that are applied at that moment.
 * Must never allow anything by a role that has changed since, and a refusal never depends on whether a name exists.
 */
import { type AuditEvent, isOfPool, ProtocolError, Rights, VERBS, type Verb } from '@leasehold/protocol'
import type { Replica } from '../replica/index.js'

/** How somebody has shown who he is. */
export interface Proof {
  readonly by: 'key' | 'certificate' | 'token'
  /** Of a key: its id. */
  readonly key?: string
  /** Of the others: why it proves nothing any more; null while it does. */
  readonly lapsed?: () => string | null
}

export const NO_CREDENTIAL = 'access is on: show a key, a token or a client certificate'

const EVERYTHING = new Rights([{ name: '', version: 0, principals: [], rules: [{ prefix: '', verbs: VERBS }] }])
const NOTHING = new Rights([])

export class AuthContext {
  readonly principal: string
  /** Null: he came in while access was off, under whatever name he liked. */
  readonly proof: Proof | null
  readonly #replica: Pick<Replica, 'state'>
  #edition: symbol | null = null
  #rights = NOTHING
  /** Once it is void, it stays so. */
  #fault: string | null = null

  constructor(replica: Pick<Replica, 'state'>, principal: string, proof: Proof | null = null) {
    this.#replica = replica
    this.principal = principal
    this.proof = proof
  }

  get rights(): Rights {
    const { access } = this.#replica.state
    if (access.edition === this.#edition) return this.#rights
    this.#edition = access.edition
    const { proof } = this
    if (proof === null && access.on) this.#fault ??= NO_CREDENTIAL
    if (proof?.key !== undefined && access.key(proof.key)?.principal !== this.principal)
      this.#fault ??= 'the key was revoked'
    if (this.#fault !== null) this.#rights = NOTHING
    else this.#rights = proof === null ? EVERYTHING : access.rightsOf(this.principal)
    return this.#rights
  }

  /** Whether it is good for nothing any more. Whoever keeps a pass asks at least once a second: only this reads a clock. */
  isVoid(): boolean {
    this.#fault ??= this.proof?.lapsed?.() ?? null
    if (this.#fault !== null) this.#rights = NOTHING
    return this.rights === NOTHING
  }

  /** Throws ProtocolError UNAUTHENTICATED. */
  demandValid(): void {
    if (this.isVoid()) throw new ProtocolError('UNAUTHENTICATED', this.#fault!)
  }

  may(verb: Verb, name: string): boolean {
    return this.rights.may(verb, name)
  }

  /** `or`: a verb that does as well. Throws ProtocolError FORBIDDEN, UNAUTHENTICATED. */
  demand(verb: Verb, name: string, or?: Verb): void {
    if (!this.may(verb, name) && (or === undefined || !this.may(or, name))) throw this.refusal(verb, name)
  }

  /** Whether one of the verbs is allowed on some name with this prefix. */
  maySome(verbs: readonly Verb[], prefix: string): boolean {
    return verbs.some((verb) => this.rights.within(verb, prefix).length > 0)
  }

  /** Throws ProtocolError FORBIDDEN, UNAUTHENTICATED. */
  demandSome(verbs: readonly Verb[], prefix: string): void {
    if (!this.maySome(verbs, prefix)) throw this.refusal(verbs[0]!, prefix)
  }

  /** Says what was missing. */
  refusal(verb: Verb, name: string): ProtocolError {
    if (this.#fault !== null) return new ProtocolError('UNAUTHENTICATED', this.#fault)
    const on = name === '' ? '' : ` on ${name}`
    return new ProtocolError('FORBIDDEN', `${this.principal} lacks ${verb.replace(':', ' ')}${on}`)
  }

  /** In the history. Changes of access are shown to those who may read all of it, whatever name they have. */
  reads({ cause, name }: AuditEvent): boolean {
    return this.may('history:read', cause === 'access' ? '' : name)
  }

  /** In a watch: who may read something may also hear that it changes. */
  hears(event: AuditEvent): boolean {
    if (this.reads(event)) return true
    if (event.cause === 'access') return false
    return this.may(isOfPool(event) ? 'pool:read' : event.cause === 'quota' ? 'quota:read' : 'lease:read', event.name)
  }
}

/** Finds out who shows this credential, or none, under this name. Throws, or rejects with, ProtocolError. */
export type Identify = (credential: string | null, name: string) => AuthContext | Promise<AuthContext>
