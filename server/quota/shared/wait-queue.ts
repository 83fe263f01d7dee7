/**
 * The clients of one member that wait for tokens of one quota, oldest first. Each client has one place, for its oldest
 * take, and keeps it between requests. So has each caller whose takes wait at the member (caller-queues.ts). The queue
 * assigns free tokens to waiters, and computes when a draw is due.
 */

import type { Bandwidth } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { DrawTokens } from '../pending-requests.js'

/** The part of an Account that its queue uses. */
interface QueueAccount {
  free: number
  readonly endMs: number
  readonly sentMs: number
  readonly exhaustedUntilMs: number
  readonly unreported: boolean
  readonly refillPerMs: number
  readonly bandwidths: readonly Bandwidth[]
  freeAt(nowMs: number): number
  refillMs(tokens: number): number
}

export interface Waiter {
  readonly session: object
  readonly sinceMs: number
  /** The total cost of the client's waiting takes. */
  tokens: number
  /** The cost of its oldest take. */
  cost: number
  /** When its oldest take times out. */
  deadlineMs: number
  /** Tokens moved here from Account.free: `cost` or 0. */
  assigned: number
  /** The request that the member holds; null between two requests. */
  request: DrawTokens | null
  /** If a request is held, when to reply to it even without tokens. Otherwise, when the waiter loses its place. */
  untilMs: number
  /** How many waiters were ahead of it at the last draw. */
  position: number
  /** True if a draw has included it, so the leader may be setting tokens aside for it. */
  announced: boolean
  /** Set if its takes wait at the member: spends free tokens on them. Such a waiter has no request. */
  spend?: (tokens: number, nowMs: number) => void
}

export class WaitQueue {
  readonly #account: QueueAccount
  #waiters = new Map<object, Waiter>()
  /** True if an announced waiter has left without its tokens, and the leader does not know yet. */
  #withdrawn = false
  #announcedMs = Number.NEGATIVE_INFINITY
  /** The earliest moment at which a draw can serve a waiter. */
  #readyMs = Number.POSITIVE_INFINITY
  #smallestCost = 1
  /** The largest cost that the last draw served. */
  #servedCost = 0
  #lastJoinMs = Number.NEGATIVE_INFINITY
  /** True if a waiter has regained an earlier place, to which the next draw moves it. */
  #unsorted = false
  /** When a waiter last got its tokens. */
  servedMs = Number.NEGATIVE_INFINITY
  /** True while the draw in flight has this queue's demands. */
  drawing = false

  constructor(account: QueueAccount) {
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

  get size(): number {
    return this.#waiters.size
  }

  get(session: object): Waiter | undefined {
    return this.#waiters.get(session)
  }

  /** Whether a completed draw left the first waiter without its tokens. */
  get blocked(): boolean {
    return !this.drawing && this.first?.announced === true
  }

  /** Whether it has waiters, or had some recently and may still have to report to the leader. */
  isActive(nowMs: number): boolean {
    return this.#waiters.size > 0 || this.#withdrawn || nowMs - this.#lastJoinMs < L.idleMs
  }

  /** Appends the request's client, or updates its place. Its previous request must have been answered. */
  join(request: DrawTokens, waitMs: number, nowMs: number): Waiter {
    const session = request.session
    const { tokens, least } = request.needs[0]!
    // Reply promptly to a first request, so the client learns of the exhaustion before a short timeout fires.
    const untilMs = this.#waiters.has(session) ? nowMs + Math.min(L.holdMs, waitMs) : nowMs
    const waiter = this.place(session, tokens, least, nowMs, nowMs)
    Object.assign(waiter, { request, deadlineMs: nowMs + waitMs, untilMs })
    if (this.#waiters.size === 1) this.#assign(waiter, nowMs)
    return waiter
  }

  /** Adds a waiter that has waited since `sinceMs` and never times out, or updates what a known one needs. */
  place(session: object, tokens: number, cost: number, sinceMs: number, nowMs: number): Waiter {
    const known = this.#waiters.get(session)
    const position = this.#waiters.size
    const idle = { request: null, deadlineMs: Number.POSITIVE_INFINITY, untilMs: Number.POSITIVE_INFINITY }
    const waiter = known ?? { session, sinceMs, tokens, cost, assigned: 0, position, announced: false, ...idle }
    this.#unsorted ||= known === undefined && sinceMs < nowMs
    if (known?.cost !== cost) {
      this.#unassign(waiter)
      this.#smallestCost = position === 0 ? cost : Math.min(this.#smallestCost, cost)
      this.#readyMs = Math.min(position === 0 ? Number.POSITIVE_INFINITY : this.#readyMs, this.#refillMs(cost))
    }
    Object.assign(waiter, { tokens, cost })
    this.#waiters.set(session, waiter)
    this.#lastJoinMs = nowMs
    return waiter
  }

  /** Removes a waiter and frees its assigned tokens. */
  leave(waiter: Waiter): void {
    if (waiter.announced) this.#withdrawn = true
    this.#unassign(waiter)
    this.#waiters.delete(waiter.session)
  }

  /** Removes a waiter that has not collected its tokens, so that the next one gets them. */
  passOn(waiter: Waiter): void {
    if (waiter.assigned > 0) this.wake()
    // The leader may be setting tokens aside for it.
    if (waiter.announced) this.#announcedMs = Number.NEGATIVE_INFINITY
    this.leave(waiter)
  }

  /** Discards the assigned tokens, because the member's allotment has expired. */
  expire(): void {
    for (const waiter of this.#waiters.values()) {
      if (waiter.assigned > 0) this.wake()
      waiter.assigned = 0
    }
  }

  /** Makes a draw due now, because the cached bucket levels are out of date. */
  wake(): void {
    this.#readyMs = Number.NEGATIVE_INFINITY
  }

  /** Called when the outcome of the draw in flight will never be known. */
  abandonDraw(): void {
    this.drawing = false
    this.wake()
  }

  /** Returns the waiters that a draw sent now includes, oldest first. */
  demand(nowMs: number): readonly Waiter[] {
    if (this.#unsorted) this.#waiters = new Map([...this.#waiters].sort(([, a], [, b]) => a.sinceMs - b.sinceMs))
    this.#unsorted = false
    const lacking = [...this.#waiters.values()].filter(({ assigned }) => assigned === 0)
    for (const waiter of lacking) waiter.announced = true
    this.#withdrawn = false
    this.#announcedMs = nowMs
    this.drawing = true
    return lacking
  }

  /** Assigns free tokens in order, skipping waiters that need more. The leader sets tokens aside for the oldest. */
  assignAfterDraw(nowMs: number): void {
    let position = 0
    this.#readyMs = Number.POSITIVE_INFINITY
    this.#servedCost = 0
    for (const waiter of this.#waiters.values()) {
      const { announced, cost } = waiter
      if (this.#assign(waiter, nowMs)) {
        this.#servedCost = Math.max(this.#servedCost, cost)
        continue
      }
      this.#smallestCost = position === 0 ? cost : Math.min(this.#smallestCost, cost)
      waiter.position = position++
      const refillMs = this.#refillMs(cost)
      // The buckets had enough, but another demand got it. Retry when the cost has been refilled again.
      const outbid = announced && refillMs <= this.#account.sentMs
      const retryMs = nowMs + Math.min(L.cycleMsMax, Math.max(L.drawGatherMs, cost / this.#account.refillPerMs))
      this.#readyMs = Math.min(this.#readyMs, outbid ? retryMs : refillMs)
    }
    this.drawing = false
  }

  /** Minimum interval between draws under scarcity. */
  get paceMs(): number {
    return this.#paceMs(Math.max(this.#smallestCost, this.#servedCost))
  }

  /** A quarter of the time to refill the burst beyond one take. Waiting much longer would lose refill. */
  #paceMs(cost: number): number {
    let paceMs: number = L.cycleMsMax
    for (const { tokens, perMs, burst } of this.#account.bandwidths)
      paceMs = Math.min(paceMs, ((burst - cost) * perMs) / tokens / 4)
    return paceMs
  }

  /** When this queue needs the next draw; Infinity if it needs none. */
  get dueMs(): number {
    const { first } = this
    const pacedMs = this.#announcedMs + this.paceMs
    // A bucket does not refill until its outstanding tokens are reported as spent.
    const reportMs = this.#account.unreported ? pacedMs : Number.POSITIVE_INFINITY
    const announceMs = this.#announcedMs + (first?.announced && !this.#withdrawn ? L.announceMs : L.cycleMsMax)
    if (first === null) return this.#withdrawn ? Math.min(reportMs, announceMs) : reportMs
    const scarce = this.#account.exhaustedUntilMs > 0
    if (!scarce) return Math.min(reportMs, announceMs, this.#readyMs)
    // A large take that is first must not wait for the pace of small ones, unless it has been outbid.
    const firstMs = this.#refillMs(first.cost)
    const earlyMs =
      firstMs > this.#account.sentMs ? Math.max(firstMs, this.#announcedMs + this.#paceMs(first.cost)) : pacedMs
    return Math.min(reportMs, announceMs, Math.max(Math.min(pacedMs, earlyMs), this.#readyMs))
  }

  /** An estimate of when the waiter's turn comes, erring on the early side. */
  turnMs({ position, cost }: Waiter): number {
    return this.#refillMs(position * this.#smallestCost + cost)
  }

  /** When a draw must be sent to find `tokens`, assuming that it reaches the log as fast as the last one. */
  #refillMs(tokens: number): number {
    return this.#account.sentMs + Math.ceil(this.#account.refillMs(tokens))
  }

  #assign(waiter: Waiter, nowMs: number): boolean {
    const account = this.#account
    const usable = account.freeAt(nowMs) >= waiter.cost && account.endMs - nowMs >= L.grantMsMin
    if (waiter.assigned === 0 && usable) {
      waiter.assigned = waiter.cost
      waiter.announced = false
      account.free -= waiter.cost
    }
    return waiter.assigned > 0
  }

  #unassign(waiter: Waiter): void {
    this.#account.free += waiter.assigned
    waiter.assigned = 0
  }
}
