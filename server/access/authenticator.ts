/**
 * Finds out who asks: by a key or a token where one is shown, else by the connection's certificate. A member is in one of three states:
 *
 *   open     access is off: everybody is who he says, once he has a good certificate where the port asks for one
 *   shut     access is off, but this member must not serve without it: nobody comes in
 *   guarded  access is on, for good
 *
 * Must never fall back on the certificate for a wrong credential, nor call a key wrong only because this member has not heard of it yet.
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
  /** Left out: no token is taken. */
  readonly issuer?: Issuer | undefined
  /** Who is to switch access on before anybody is served: an operator on this machine, or the member itself by a file. Left out: nobody. */
  readonly awaits?: 'operator' | 'file' | undefined
}

/** The other end of a connection. */
export interface Caller {
  readonly address: string
  /** Null where the port asks for no certificates. */
  readonly visitor: Visitor | null
}

const SHUT = {
  operator:
    'this member serves nobody until access is on: run "leasehold access init" on its machine, or start it with --access-init-file',
  file: 'this member serves once it has switched access on',
} as const

const refuse = (detail: string) => new ProtocolError('UNAUTHENTICATED', detail)

export class Authenticator {
  readonly #options: GuardOptions
  readonly #wrong: AuthFailureLog
  readonly #certified = new WeakMap<Visitor, AuthContext>()
  #checks = 0

  constructor(options: GuardOptions) {
    this.#options = options
    this.#wrong = new AuthFailureLog(options.clock, options.telemetry)
  }

  /** Why nobody comes in; null where somebody may. */
  get shut(): string | null {
    const { awaits, replica } = this.#options
    return awaits === undefined || replica.state.access.enabled ? null : SHUT[awaits]
  }

  get awaitsOperator(): boolean {
    return this.shut === SHUT.operator
  }

  /** `name`: what he calls himself. Throws, or rejects with, ProtocolError UNAUTHENTICATED, NO_QUORUM, OVERLOADED. */
  identify(caller: Caller, credential: string | null, name: string): AuthContext | Promise<AuthContext> {
    const pass = this.#atOnce(caller, credential, name)
    if (pass !== null) return pass
    if (this.#checks >= ACCESS_LIMITS.checksMax)
      throw new ProtocolError('OVERLOADED', 'too many credentials are being checked; nothing was executed')
    this.#checks++
    return this.#thoroughly(caller, credential)
      .catch((error) => {
        const shown = credential !== null || (caller.visitor?.certificate ?? null) !== null
        if (shown && error.code === 'UNAUTHENTICATED') this.#wrong.count(caller.address, error.message)
        throw error
      })
      .finally(() => this.#checks--)
  }

  close(): void {
    this.#wrong.flush()
  }

  /** For whoever is known here, and comes in. Null says nothing yet. */
  #atOnce({ visitor }: Caller, credential: string | null, name: string): AuthContext | null {
    const { replica, issuer, awaits } = this.#options
    if (!replica.state.access.enabled)
      return awaits === undefined && !visitor?.fault ? new AuthContext(replica, name) : null
    let pass: AuthContext | null | undefined
    if (credential === null) pass = visitor && this.#certified.get(visitor)
    else if (!isToken(credential)) pass = this.#byKey(credential)
    else {
      const bearer = issuer?.known(credential)
      pass = bearer && this.#byToken(bearer)
    }
    return pass && !pass.isInvalid() ? pass : null
  }

  async #thoroughly({ visitor }: Caller, credential: string | null): Promise<AuthContext> {
    const { replica, awaits } = this.#options
    // This member may be catching up.
    if (!replica.state.access.enabled && (awaits !== undefined || credential !== null)) await replica.readBarrier()
    if (!replica.state.access.enabled) {
      if (awaits === 'file') throw new ProtocolError('NO_QUORUM', SHUT.file)
      throw refuse(this.shut ?? `this server asks for a client certificate: ${visitor?.fault}`)
    }
    const pass = credential === null ? this.#byCertificate(visitor) : await this.#byCredential(credential)
    pass.assertValid()
    return pass
  }

  async #byCredential(credential: string): Promise<AuthContext> {
    const { replica, issuer } = this.#options
    if (isToken(credential)) {
      if (issuer === undefined) throw refuse('this member takes no tokens: it was started without --jwt-keys')
      return this.#byToken(await issuer.verify(credential))
    }
    // It may have been made at another member a moment ago.
    await replica.readBarrier()
    const pass = this.#byKey(credential)
    if (pass === null) throw refuse('the key is not known here: it is wrong, or was revoked')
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
    this.#certified.set(visitor, pass)
    return pass
  }
}
