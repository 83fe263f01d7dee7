/**
 * Checks mutual exclusion. It tracks until when, in true time, each client may rely on a grant, given its own clock and
 * the replies it received. At any instant, a lease has no more such holders than the smallest `slots` among them, and
 * no two share a slot. A grant never expires and is never released while its holder may rely on it.
 */
import { type ClientCommand, type HistoryEvent, OFFERED, OK, OP } from '@leasehold/protocol'
import { grantOf } from '../../../support/replies.js'
import { checkLeaseEvents } from '../../linearizability/lease-events.js'
import { EXCLUSIVE, type SlotTerms, slotViolation } from '../../linearizability/slot-rule.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Invariants } from './invariant.js'

interface HeldGrant extends SlotTerms {
  readonly token: number
  readonly name: string
  readonly client: string
  /** True time. */
  untilMs: number
  /** The holder gave the grant up or an operator revoked it, so it is no longer protected. */
  released: boolean
}

const ENDINGS: ReadonlySet<string> = new Set(['expired', 'workerLost', 'released', 'transferred'])

export class MutualExclusionChecker {
  /** Number of grants and renewals that a client could rely on. */
  grantsSeen = 0
  /** How many of those a client relied on while another relied on the same lease. */
  sharedSeen = 0
  readonly #scheduler: Scheduler
  readonly #invariants: Invariants
  readonly #byToken = new Map<number, HeldGrant>()
  readonly #byName = new Map<string, HeldGrant[]>()
  readonly #terms = new Map<number, SlotTerms>()
  readonly #events: HistoryEvent[] = []
  /** When the end of each grant was first applied, by fencing token. */
  readonly #endedMs = new Map<number, number>()
  readonly #revoked = new Set<number>()

  constructor(scheduler: Scheduler, invariants: Invariants) {
    this.#scheduler = scheduler
    this.#invariants = invariants
  }

  /** Records the terms of a grant or offer, as a request or reply states them. They must never differ. */
  recordTerms(token: number, terms: SlotTerms): void {
    const { slot, slots } = this.#terms.get(token) ?? terms
    this.#invariants.check(
      slot === terms.slot && slots === terms.slots,
      () => `token ${token} has slot ${slot} of ${slots}, and slot ${terms.slot} of ${terms.slots}`,
    )
    this.#terms.set(token, terms)
  }

  /** Records the terms that a reply states, and those that its acquire asked for. */
  recordReplyTerms(command: ClientCommand, code: number, fields: readonly unknown[]): void {
    if ((command.op !== OP.acquire && command.op !== OP.renew) || (code !== OK && code !== OFFERED)) return
    const { token, slot, slots } = grantOf({ code, fields })
    this.recordTerms(token, { slot, slots })
    if (command.op === OP.acquire) this.recordTerms(token, { slot, slots: command.slots ?? 1 })
  }

  /** Records a reply that lets the client rely on a grant until `untilMs`. Without recorded terms, it is exclusive. */
  recordGrant(client: string, name: string, token: number, untilMs: number): void {
    const nowMs = this.#scheduler.nowMs
    if (this.#revoked.has(token) || untilMs <= nowMs) return
    let grant = this.#byToken.get(token)
    if (grant === undefined) {
      grant = { ...(this.#terms.get(token) ?? EXCLUSIVE), token, name, client, untilMs, released: false }
      this.#byToken.set(token, grant)
    }
    this.#invariants.check(
      grant.client === client && grant.name === name,
      () => `token ${token} was granted to ${grant.client} for ${grant.name} and to ${client} for ${name}`,
    )
    if (grant.released) return
    grant.untilMs = Math.max(grant.untilMs, untilMs)
    this.grantsSeen++
    const endedMs = this.#endedMs.get(token) ?? Number.POSITIVE_INFINITY
    this.#invariants.check(
      endedMs >= grant.untilMs,
      () => `early end: ${name} with token ${token} ended at ${endedMs}, its holder may rely on it until ${untilMs}`,
    )
    this.#checkHolders(grant, nowMs)
  }

  /** Holders are added only here, so a rule that holds now holds until the next call. */
  #checkHolders(grant: HeldGrant, nowMs: number): void {
    const isOtherHolder = (other: HeldGrant): boolean => other !== grant && !other.released && other.untilMs > nowMs
    const holders = [...(this.#byName.get(grant.name) ?? []).filter(isOtherHolder), grant]
    this.#byName.set(grant.name, holders)
    if (holders.length > 1) this.sharedSeen++
    const violation = slotViolation(holders)
    if (violation === null) return
    const described = holders.map(({ client, token, untilMs }) => `${client} (token ${token}) until ${untilMs}`)
    this.#invariants.fail(`${violation}: ${grant.name} is held by ${described.join(', and by ')}`)
  }

  /** Records that the client stopped relying on a grant. Call it before sending the release. */
  recordRelease(token: number): void {
    const grant = this.#byToken.get(token)
    if (grant !== undefined) grant.released = true
  }

  /** Records that a transfer has failed, so that the client may rely on the grant again. */
  recordKept(token: number): void {
    const grant = this.#byToken.get(token)
    if (grant !== undefined && !this.#revoked.has(token)) grant.released = false
  }

  wasRevoked(token: number): boolean {
    return this.#revoked.has(token)
  }

  /** Checks a history event when it is first applied. */
  checkEvent(event: HistoryEvent): void {
    const { token, type, name } = event
    this.#events.push(event)
    const grant = this.#byToken.get(token)
    if (type === 'revoked') {
      this.#revoked.add(token)
      if (grant !== undefined) grant.released = true
    }
    if (!ENDINGS.has(type)) return
    const nowMs = this.#scheduler.nowMs
    this.#endedMs.set(token, nowMs)
    if (grant !== undefined && !grant.released && grant.untilMs > nowMs)
      this.#invariants.fail(
        `early end: ${name} with token ${token} is ${type} while its holder may rely on it until ${grant.untilMs}`,
      )
  }

  /** Replays all events. Call it at the end, when the clients have learned the terms of their grants. */
  checkAllEvents(): void {
    const [violation] = checkLeaseEvents(this.#events, this.#terms)
    if (violation !== undefined) this.#invariants.fail(violation)
  }
}
