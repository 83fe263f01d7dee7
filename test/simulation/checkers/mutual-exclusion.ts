/**
 * Checks mutual exclusion. It tracks until when, in true time, each client may rely on a grant, given its own clock and
 * the replies it received. A lease has at most one such holder, and never expires while that holder may rely on it.
 */
import type { AuditEvent } from '@leasehold/protocol'
import type { Scheduler } from '../env/scheduler.js'
import type { Claims } from './invariant.js'

interface Belief {
  readonly token: number
  readonly name: string
  readonly client: string
  /** True time. */
  untilMs: number
  /** The holder gave the grant up or an operator revoked it, so it is no longer protected. */
  quit: boolean
}

export class Holders {
  /** Number of grants and renewals that a client could rely on. */
  beliefs = 0
  readonly #scheduler: Scheduler
  readonly #claims: Claims
  readonly #byToken = new Map<number, Belief>()
  readonly #byName = new Map<string, Belief>()
  /** When each expiry was first applied, by fencing token. */
  readonly #expiredMs = new Map<number, number>()
  readonly #revoked = new Set<number>()

  constructor(scheduler: Scheduler, claims: Claims) {
    this.#scheduler = scheduler
    this.#claims = claims
  }

  /** Records a reply that lets the client rely on a grant until `untilMs`. */
  granted(client: string, name: string, token: number, untilMs: number): void {
    const nowMs = this.#scheduler.nowMs
    if (this.#revoked.has(token) || untilMs <= nowMs) return
    let belief = this.#byToken.get(token)
    if (belief === undefined) {
      belief = { token, name, client, untilMs, quit: false }
      this.#byToken.set(token, belief)
    }
    this.#claims.hold(
      belief.client === client && belief.name === name,
      () => `token ${token} was granted to ${belief.client} for ${belief.name} and to ${client} for ${name}`,
    )
    if (belief.quit) return
    belief.untilMs = Math.max(belief.untilMs, untilMs)
    this.beliefs++
    const expiredMs = this.#expiredMs.get(token) ?? Number.POSITIVE_INFINITY
    this.#claims.hold(
      expiredMs >= belief.untilMs,
      () => `early expiry: ${name} with token ${token} expired at ${expiredMs}, its holder may rely on it until ${untilMs}`,
    )
    const other = this.#byName.get(name)
    if (other !== undefined && other !== belief && !other.quit && other.untilMs > nowMs)
      this.#claims.broken(
        `two holders: ${name} is held by ${other.client} (token ${other.token}) until ${other.untilMs}, and by ${client} (token ${token})`,
      )
    if (other === undefined || other.token < token || other.untilMs <= nowMs) this.#byName.set(name, belief)
  }

  /** Records that the client stopped relying on a grant. Call it before sending the release. */
  quit(token: number): void {
    const belief = this.#byToken.get(token)
    if (belief !== undefined) belief.quit = true
  }

  /** Checks a history event when it is first applied. */
  event(event: AuditEvent): void {
    const { token, type, name } = event
    const belief = this.#byToken.get(token)
    if (type === 'revoked') {
      this.#revoked.add(token)
      if (belief !== undefined) belief.quit = true
    }
    if (type !== 'expired' && type !== 'workerLost') return
    const nowMs = this.#scheduler.nowMs
    this.#expiredMs.set(token, nowMs)
    if (belief !== undefined && !belief.quit && belief.untilMs > nowMs)
      this.#claims.broken(
        `early expiry: ${name} with token ${token} expired while its holder may rely on it until ${belief.untilMs}`,
      )
  }
}
