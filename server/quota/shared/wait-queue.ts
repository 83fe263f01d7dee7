/**
 * The clients of one member that wait for tokens of one quota, oldest first. Each client has one place, for its oldest take, and keeps
 * it from one request to the next. The queue assigns the member's free tokens to waiters, and computes when the next draw is due.
 */

import { QUOTA_LIMITS as L } from '../limits.js'
import type { Account } from './account.js'
import type { Ask } from './pending-requests.js'

export interface Waiter {
  readonly session: object
  readonly sinceMs: number
  /** What all of the client's takes want. */
  tokens: number
  /** What its oldest take needs. */
  cost: number
  /** When that take times out. */
  deadlineMs: number
  /** Tokens moved here from Account.free: `cost` or 0. */
  assigned: number
  /** The request that the member holds; null between two requests. */
  ask: Ask | null
  /** With a request: when to answer it even without tokens. Without: when the place is lost. */
  untilMs: number
  /** How many were ahead of it at the last draw. */
  position: number
  /** A draw has claimed for it, so the leader may be setting tokens aside for it. */
  claimed: boolean
}

export class WaitQueue {
  readonly #account: Account
  readonly #waiters = new Map<object, Waiter>()
  /** A claimed waiter has left without its tokens, and the leader does not know yet. */
  #withdrawn = false
  #claimedMs = Number.NEGATIVE_INFINITY
  /** The earliest moment at which a draw can serve a waiter. */
  #readyMs = Number.POSITIVE_INFINITY
  #smallestCost = 1
  #lastJoinMs = Number.NEGATIVE_INFINITY
  /** The draw in flight has this queue's claims. */
  claiming = false

  constructor(account: Account) {
    this.#account = account
  }

  all(): IterableIterator<Waiter> {
    return this.#waiters.values()
  }

  /** The oldest waiter that still lacks its tokens. */
  get first(): Waiter | null {
    for (const waiter of this.#waiters.values()) if (waiter.assigned === 0) return waiter
    return null
  }

  get(session: object): Waiter | undefined {
    return this.#waiters.get(session)
  }

  /** A draw left a waiter without its tokens. */
  get blocked(): boolean {
    return !this.claiming && this.first?.claimed === true
  }

  /** It has waiters, or had some a moment ago and may still owe the leader a report. */
  isActive(nowMs: number): boolean {
    return this.#waiters.size > 0 || this.#withdrawn || nowMs - this.#lastJoinMs < L.idleMs
  }

  /** Adds the request's client at the end, or updates its place. An earlier request of the client must have been answered. */
  join(ask: Ask, waitMs: number, nowMs: number): Waiter {
    const session = ask.session!
    const { tokens, least: cost } = ask.needs[0]!
    const known = this.#waiters.get(session)
    const request = { tokens, cost, ask, deadlineMs: nowMs + waitMs }
    const position = this.#waiters.size
    const waiter = known ?? { session, sinceMs: nowMs, assigned: 0, untilMs: 0, position, claimed: false, ...request }
    if (known?.cost !== cost) {
      this.#unassign(waiter)
      this.#smallestCost = position === 0 ? cost : Math.min(this.#smallestCost, cost)
      this.#readyMs = Math.min(position === 0 ? Number.POSITIVE_INFINITY : this.#readyMs, this.#refillMs(cost))
    }
    Object.assign(waiter, request)
    // A first request is not held for long: the client must learn that the quota is exhausted before a short timeout fires.
    waiter.untilMs = known === undefined ? nowMs : nowMs + Math.min(L.holdMs, waitMs)
    this.#waiters.set(session, waiter)
    this.#lastJoinMs = nowMs
    if (this.#waiters.size === 1) this.#assign(waiter, nowMs)
    return waiter
  }

  /** Its assigned tokens are free again. */
  leave(waiter: Waiter): void {
    if (waiter.claimed) this.#withdrawn = true
    this.#unassign(waiter)
    this.#waiters.delete(waiter.session)
  }

  /** The member's tab has ended, and the assigned tokens with it. */
  expire(): void {
    for (const waiter of this.#waiters.values()) {
      if (waiter.assigned > 0) this.wake()
      waiter.assigned = 0
    }
  }

  /** What was known about the buckets no longer holds: draw again. */
  wake(): void {
    this.#readyMs = Number.NEGATIVE_INFINITY
  }

  /** The outcome of the draw in flight will never be known. */
  lost(): void {
    this.claiming = false
    this.wake()
  }

  /** Returns the waiters that a draw sent now claims for, oldest first. */
  claim(nowMs: number): readonly Waiter[] {
    const lacking = [...this.#waiters.values()].filter(({ assigned }) => assigned === 0)
    for (const waiter of lacking) waiter.claimed = true
    this.#withdrawn = false
    this.#claimedMs = nowMs
    this.claiming = true
    return lacking
  }

  /** After a draw: assigns free tokens in order. A waiter that needs more is skipped; the leader sets tokens aside for the oldest. */
  drawn(nowMs: number): void {
    let position = 0
    this.#readyMs = Number.POSITIVE_INFINITY
    for (const waiter of this.#waiters.values()) {
      const { claimed, cost } = waiter
      if (this.#assign(waiter, nowMs)) continue
      this.#smallestCost = position === 0 ? cost : Math.min(this.#smallestCost, cost)
      waiter.position = position++
      const refillMs = this.#refillMs(cost)
      // The buckets had enough, but for somebody else: try again when as much has flowed in once more.
      const outbid = claimed && refillMs <= this.#account.sentMs
      const retryMs = nowMs + Math.min(L.cycleMsMax, Math.max(L.drawGatherMs, cost / this.#account.refillPerMs))
      this.#readyMs = Math.min(this.#readyMs, outbid ? retryMs : refillMs)
    }
    this.claiming = false
  }

  /** The shortest time between two draws while tokens are scarce: a quarter of what the buckets can absorb beyond one take. */
  get paceMs(): number {
    let paceMs: number = L.cycleMsMax
    for (const { tokens, perMs, burst } of this.#account.bandwidths)
      paceMs = Math.min(paceMs, ((burst - this.#smallestCost) * perMs) / tokens / 4)
    return paceMs
  }

  /** When this queue needs the next draw; Infinity if it needs none. */
  get dueMs(): number {
    const { first } = this
    const pacedMs = this.#claimedMs + this.paceMs
    // A full bucket does not refill until it learns that its tokens were spent.
    const reportMs = this.#account.unreported ? pacedMs : Number.POSITIVE_INFINITY
    const announceMs = this.#claimedMs + (first?.claimed && !this.#withdrawn ? L.announceMs : L.cycleMsMax)
    if (first === null) return this.#withdrawn ? Math.min(reportMs, announceMs) : reportMs
    const scarce = this.#account.exhaustedUntilMs > 0
    return Math.min(reportMs, announceMs, scarce ? Math.max(pacedMs, this.#readyMs) : this.#readyMs)
  }

  /** An estimate of when the waiter's turn comes, erring on the early side. */
  turnMs({ position, cost }: Waiter): number {
    return this.#refillMs(position * this.#smallestCost + cost)
  }

  /** When a draw must be sent to find so many tokens. It takes as long to reach the log as the last one did. */
  #refillMs(tokens: number): number {
    return this.#account.sentMs + Math.ceil(this.#account.refillMs(tokens))
  }

  #assign(waiter: Waiter, nowMs: number): boolean {
    const account = this.#account
    const usable = account.freeAt(nowMs) >= waiter.cost && account.endMs - nowMs >= L.passOnMsMin
    if (waiter.assigned === 0 && usable) {
      waiter.assigned = waiter.cost
      waiter.claimed = false
      account.free -= waiter.cost
    }
    return waiter.assigned > 0
  }

  #unassign(waiter: Waiter): void {
    this.#account.free += waiter.assigned
    waiter.assigned = 0
  }
}
