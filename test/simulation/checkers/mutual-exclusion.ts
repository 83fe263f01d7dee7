/**
 * Checks mutual exclusion. It tracks until when, in true time, each client may rely on a grant, given its own clock and
 * the replies it received. A lease has at most one such holder, and never expires while that holder may rely on it.
 */
import type { AuditEvent } from '@leasehold/protocol'
import type { Scheduler } from '../env/scheduler.js'
import type { Invariants } from './invariant.js'

interface HeldGrant {
  readonly token: number
  readonly name: string
  readonly client: string
  /** True time. */
  untilMs: number
  /** The holder gave the grant up or an operator revoked it, so it is no longer protected. */
  released: boolean
}

export class MutualExclusionChecker {
  /** Number of grants and renewals that a client could rely on. */
  grantsSeen = 0
  readonly #scheduler: Scheduler
  readonly #invariants: Invariants
  readonly #byToken = new Map<number, HeldGrant>()
  readonly #byName = new Map<string, HeldGrant>()
  /** When each expiry was first applied, by fencing token. */
  readonly #expiredMs = new Map<number, number>()
  readonly #revoked = new Set<number>()

  constructor(scheduler: Scheduler, invariants: Invariants) {
    this.#scheduler = scheduler
    this.#invariants = invariants
  }

  /** Records a reply that lets the client rely on a grant until `untilMs`. */
  recordGrant(client: string, name: string, token: number, untilMs: number): void {
    const nowMs = this.#scheduler.nowMs
    if (this.#revoked.has(token) || untilMs <= nowMs) return
    let grant = this.#byToken.get(token)
    if (grant === undefined) {
      grant = { token, name, client, untilMs, released: false }
      this.#byToken.set(token, grant)
    }
    this.#invariants.check(
      grant.client === client && grant.name === name,
      () => `token ${token} was granted to ${grant.client} for ${grant.name} and to ${client} for ${name}`,
    )
    if (grant.released) return
    grant.untilMs = Math.max(grant.untilMs, untilMs)
    this.grantsSeen++
    const expiredMs = this.#expiredMs.get(token) ?? Number.POSITIVE_INFINITY
    this.#invariants.check(
      expiredMs >= grant.untilMs,
      () =>
        `early expiry: ${name} with token ${token} expired at ${expiredMs}, its holder may rely on it until ${untilMs}`,
    )
    const other = this.#byName.get(name)
    if (other !== undefined && other !== grant && !other.released && other.untilMs > nowMs)
      this.#invariants.fail(
        `two holders: ${name} is held by ${other.client} (token ${other.token}) until ${other.untilMs}, and by ${client} (token ${token})`,
      )
    if (other === undefined || other.token < token || other.untilMs <= nowMs) this.#byName.set(name, grant)
  }

  /** Records that the client stopped relying on a grant. Call it before sending the release. */
  recordRelease(token: number): void {
    const grant = this.#byToken.get(token)
    if (grant !== undefined) grant.released = true
  }

  /** Checks a history event when it is first applied. */
  checkEvent(event: AuditEvent): void {
    const { token, type, name } = event
    const grant = this.#byToken.get(token)
    if (type === 'revoked') {
      this.#revoked.add(token)
      if (grant !== undefined) grant.released = true
    }
    if (type !== 'expired' && type !== 'workerLost') return
    const nowMs = this.#scheduler.nowMs
    this.#expiredMs.set(token, nowMs)
    if (grant !== undefined && !grant.released && grant.untilMs > nowMs)
      this.#invariants.fail(
        `early expiry: ${name} with token ${token} expired while its holder may rely on it until ${grant.untilMs}`,
      )
  }
}
