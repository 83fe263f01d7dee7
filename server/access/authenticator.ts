/**
 * Resolves a credential to a principal: the API key or JWT if one is presented, otherwise the connection's client
 * certificate. A member is in one of three states:
 *
 *   open     authentication is disabled: callers name themselves, but need a valid certificate if the port has a CA
 *   locked   authentication is disabled, and this member must not serve without it: every caller is rejected
 *   enabled  authentication is enabled, permanently
 *
 * A bad credential never falls back to the certificate. A key is rejected as unknown only after a read barrier, because
 * this member may lag.
 */
import { isToken, ProtocolError } from '@leasehold/protocol'
import { AuthContext, NO_CREDENTIAL } from '../intake/index.js'
import type { Clock, Telemetry } from '../ports/index.js'
import type { Replica } from '../replica/index.js'
import type { Visitor } from '../tls/index.js'
import { AuthFailureLog } from './auth-failure-log.js'
import type { Bearer, Issuer } from './issuer.js'
import { findKey } from './keys.js'
import { ACCESS_LIMITS } from './limits.js'
import { principalOfCertificate } from './principals.js'

export interface GuardOptions {
  readonly replica: Pick<Replica, 'state' | 'readBarrier'>
  readonly clock: Clock
  readonly telemetry: Telemetry
  /** If omitted, JWTs are rejected. */
  readonly issuer?: Issuer | undefined
  /**
   * Locks the member until authentication is enabled, by an operator on this machine or by the member itself from a key
   * file. If omitted, the member serves without authentication.
   */
  readonly awaits?: 'operator' | 'file' | undefined
}

/** The remote end of a client connection. */
export interface Caller {
  readonly address: string
  /** Null if the port does not request client certificates. */
  readonly visitor: Visitor | null
}

const SHUT = {
  operator:
    'this member serves no requests until authentication is enabled: run "leasehold access init" on its machine, or start it with --access-init-file',
  file: 'this member is still enabling authentication from its key file',
} as const

const refuse = (detail: string) => new ProtocolError('UNAUTHENTICATED', detail)

export class Authenticator {
  readonly #options: GuardOptions
  readonly #failures: AuthFailureLog
  readonly #certificateContexts = new WeakMap<Visitor, AuthContext>()
  #pendingChecks = 0

  constructor(options: GuardOptions) {
    this.#options = options
    this.#failures = new AuthFailureLog(options.clock, options.telemetry)
  }

  /** Why every caller is rejected, or null if the member is not locked. */
  get shut(): string | null {
    const { awaits, replica } = this.#options
    return awaits === undefined || replica.state.access.enabled ? null : SHUT[awaits]
  }

  get awaitsOperator(): boolean {
    return this.shut === SHUT.operator
  }

  /**
   * `name` is the caller's self-declared name, used only while authentication is disabled.
   * Throws or rejects with ProtocolError UNAUTHENTICATED, NO_QUORUM or OVERLOADED.
   */
  identify(caller: Caller, credential: string | null, name: string): AuthContext | Promise<AuthContext> {
    const pass = this.#identifyLocally(caller, credential, name)
    if (pass !== null) return pass
    if (this.#pendingChecks >= ACCESS_LIMITS.checksMax)
      throw new ProtocolError('OVERLOADED', 'too many credentials are being checked; nothing was executed')
    this.#pendingChecks++
    return this.#verify(caller, credential)
      .catch((error) => {
        const shown = credential !== null || (caller.visitor?.certificate ?? null) !== null
        if (shown && error.code === 'UNAUTHENTICATED') this.#failures.count(caller.address, error.message)
        throw error
      })
      .finally(() => this.#pendingChecks--)
  }

  close(): void {
    this.#failures.flush()
  }

  /** Accepts a caller from local state and caches alone. Null means undecided, not rejected. */
  #identifyLocally({ visitor }: Caller, credential: string | null, name: string): AuthContext | null {
    const { replica, issuer, awaits } = this.#options
    if (!replica.state.access.enabled)
      return awaits === undefined && !visitor?.fault ? new AuthContext(replica, name) : null
    let pass: AuthContext | null | undefined
    if (credential === null) pass = visitor && this.#certificateContexts.get(visitor)
    else if (!isToken(credential)) pass = this.#byKey(credential)
    else {
      const bearer = issuer?.known(credential)
      pass = bearer && this.#byToken(bearer)
    }
    return pass && !pass.isInvalid() ? pass : null
  }

  async #verify({ visitor }: Caller, credential: string | null): Promise<AuthContext> {
    const { replica, awaits } = this.#options
    // This member may not have applied the entry that enabled authentication yet.
    if (!replica.state.access.enabled && (awaits !== undefined || credential !== null)) await replica.readBarrier()
    if (!replica.state.access.enabled) {
      if (awaits === 'file') throw new ProtocolError('NO_QUORUM', SHUT.file)
      throw refuse(this.shut ?? `this server requires a client certificate: ${visitor?.fault}`)
    }
    const pass = credential === null ? this.#byCertificate(visitor) : await this.#byCredential(credential)
    pass.assertValid()
    return pass
  }

  async #byCredential(credential: string): Promise<AuthContext> {
    const { replica, issuer } = this.#options
    if (isToken(credential)) {
      if (issuer === undefined) throw refuse('this member does not accept JWTs: it was started without --jwt-keys')
      return this.#byToken(await issuer.verify(credential))
    }
    // The key may just have been created through another member.
    await replica.readBarrier()
    const pass = this.#byKey(credential)
    if (pass === null) throw refuse('unknown key: it is wrong or was revoked')
    return pass
  }

  #byKey(credential: string): AuthContext | null {
    const { replica } = this.#options
    const key = findKey(replica.state.access, credential)
    return key === null ? null : new AuthContext(replica, key.principal, { by: 'key', key: key.id })
  }

  #byToken({ principal, lapsed }: Bearer): AuthContext {
    return new AuthContext(this.#options.replica, principal, { by: 'token', invalidReason: lapsed })
  }

  #byCertificate(visitor: Visitor | null): AuthContext {
    if (visitor === null || visitor.certificate === null) throw refuse(NO_CREDENTIAL)
    if (visitor.fault !== null) throw refuse(visitor.fault)
    const { replica, clock } = this.#options
    const endMs = Date.parse(visitor.certificate.validTo)
    const lapsed = () => (clock.wallMs() > endMs ? `the certificate of ${visitor.title} has expired` : null)
    const pass = new AuthContext(replica, principalOfCertificate(visitor.certificate), {
      by: 'certificate',
      invalidReason: lapsed,
    })
    this.#certificateContexts.set(visitor, pass)
    return pass
  }
}
