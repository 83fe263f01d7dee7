/**
 * A member's tokens of one shared quota, and its estimate of their demand. Each token of the member's allotment is in
 * exactly one state:
 *
 *   drawn = free + assigned to a queued client + held by clients + held for a commit + spent + returned
 *
 * Only tokens that can no longer be spent are reported as spent or returned. Those that remain when the allotment
 * expires count as spent.
 */
import {
  type Bandwidth,
  burstOf,
  type Flow,
  MICRO,
  type QuotaView,
  rateOf,
  tokensPerMsOf,
  type UsageReport,
} from '@leasehold/protocol'
import type { DrawOutcome } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { ClientAllotment } from './client-allotments.js'
import { PollPlace } from './poll-place.js'
import type { Hold, TokenBalance } from './token-balance.js'
import { WaitQueue } from './wait-queue.js'

/** A bucket with a burst of at most this is reported on a shorter cycle. */
const TINY_BURST = 4

export class Account implements TokenBalance {
  readonly how = 'exact'
  readonly name: string
  view: QuotaView
  /** The highest version among the quota and its ancestors. */
  version = 0
  /** The bandwidths of the quota and its ancestors. */
  bandwidths: readonly Bandwidth[] = []
  /** The refill rate of the slowest bandwidth of the quota and its ancestors, in tokens per millisecond. */
  refillPerMs = 0
  /** The smallest burst among them. */
  burst = 0
  readonly queue = new WaitQueue(this)
  readonly polls = new PollPlace(this)
  /** The ID of the member's allotment, or 0 if it has none. */
  allotmentId = 0
  drawn = 0
  free = 0
  spent = 0
  returned = 0
  /** When the allotment expires, on the monotonic clock. 0 if it has expired. */
  endMs = 0
  /** Free tokens are returned from then on. Only a grant extends the allotment, and at its end they would count as spent. */
  returnByMs = 0
  /** The sessions that have had a reply, and so know that they can join the queue. */
  readonly repliedSessions = new WeakSet<object>()
  /**
   * Replaced when the allotment expires, which ends its holds and client allotments. Its ID does not show that, because
   * a later draw can extend an allotment that has expired only by this member's clock.
   */
  generation = Symbol()
  /** The last draw found no such shared quota. */
  isGone = false
  #reportedSpent = 0
  #reportedReturned = 0
  /** Tokens that the cluster had left to draw, as of the last draw. */
  available = 0
  /** When the outcome of the last draw arrived. */
  updatedMs = Number.NEGATIVE_INFINITY
  /** When the last completed draw was sent. */
  sentMs = Number.NEGATIVE_INFINITY
  #contended = false
  /** Level and rate of every bucket that the quota draws from, as of the last draw. */
  #flows: readonly Flow[] = []
  /** The earliest time at which an unmet demand of the last draw can be met. 0 if all demands were met. */
  exhaustedUntilMs = 0
  /** Number of pending requests that need tokens from this account. */
  waiting = 0
  /** Moving average of requested tokens per millisecond. */
  #demandPerMs = 0
  #requested = 0
  /** The refill rate of the quota itself, without its ancestors, in tokens per millisecond. */
  #ownRefillPerMs = 0
  /** The largest recent minimum cost. A smaller prefetch could not serve it, and would deprive other members. */
  #largestCost = 0
  #largestCostMs = Number.NEGATIVE_INFINITY
  #measuredMs: number
  requestedMs: number
  /** When tokens were last drawn, spent or granted. */
  usedMs: number
  /** When a draw last included this account, even if it is still in flight. */
  lastDrawMs = Number.NEGATIVE_INFINITY
  /** Minimum interval between draws that only report or prefetch. */
  cycleMs: number = L.cycleMsMax
  /** A prefetch is due when fewer tokens than this are free. */
  lowWatermark = 0

  constructor(view: QuotaView, nowMs: number) {
    this.name = view.name
    this.view = view
    this.#measuredMs = nowMs
    this.requestedMs = this.usedMs = nowMs
  }

  /** Applies a change of the quota or an ancestor, discarding cached bucket levels. `chain` starts with the quota. */
  updateSpec(chain: readonly QuotaView[], version: number): void {
    const view = chain[0]!
    this.view = view
    this.version = version
    this.bandwidths = chain.flatMap(({ spec }) => spec.bandwidths)
    this.burst = Math.min(...chain.map(({ spec }) => burstOf(spec)))
    this.refillPerMs = Math.min(...chain.map(({ spec }) => tokensPerMsOf(spec)))
    this.exhaustedUntilMs = 0
    this.#flows = []
    this.queue.wake()
    this.#ownRefillPerMs = Math.min(...view.spec.bandwidths.map(rateOf).map(({ num, den }) => num / den / MICRO))
    const [burst, tokenMs] = [burstOf(view.spec), 1 / tokensPerMsOf(view.spec)]
    // A tiny bucket refills only once its tokens are reported, so report quickly enough to sustain the full rate.
    const idealMs = burst <= TINY_BURST ? tokenMs / 50 : (burst * tokenMs) / 4
    this.cycleMs = Math.min(Math.max(idealMs, L.cycleMsMin), L.cycleMsMax)
  }

  get remaining(): number {
    return this.free + this.available
  }

  wasShortOf(tokens: number): boolean {
    return (this.exhaustedUntilMs > 0 && this.remaining < tokens) || this.isGone
  }

  /** Records a request, whether or not it is admitted. `least` is the smallest grant that would be useful to it. */
  recordDemand(tokens: number, least: number, nowMs: number): void {
    this.#requested += tokens
    this.requestedMs = nowMs
    if (least < this.#largestCost && nowMs - this.#largestCostMs < L.idleMs) return
    this.#largestCost = least
    this.#largestCostMs = nowMs
  }

  freeAt(nowMs: number): number {
    if (this.endMs !== 0 && nowMs >= this.endMs) this.expire()
    return this.free
  }

  availableAtMs(tokens: number): number {
    const lacking = tokens - this.free - this.available
    // If no demand went unmet, the request is worth a draw: it may get a share of what others demand.
    if (lacking <= 0 || this.exhaustedUntilMs === 0) return 0
    return Math.max(this.exhaustedUntilMs, this.updatedMs + this.refillMs(tokens))
  }

  /** Time from the last draw until the buckets and the free tokens add up to `tokens`, assuming no other takes. */
  refillMs(tokens: number): number {
    return refillWaitMs(this.#flows, tokens - this.free)
  }

  /** Whether a queued take lacks tokens, at this member or another. */
  isContended(nowMs: number): boolean {
    return this.queue.blocked || (this.#contended && nowMs - this.updatedMs < L.idleMs)
  }

  nextMs(nowMs: number): number {
    if (this.remaining >= burstOf(this.view.spec)) return 0
    return Math.max(1, Math.ceil(this.updatedMs + refillWaitMs(this.#flows, this.available + 1) - nowMs))
  }

  spend(tokens: number, nowMs: number): void {
    this.free -= tokens
    this.spent += tokens
    this.usedMs = nowMs
    this.#assertBalance()
  }

  hold(tokens: number, nowMs: number): Hold {
    this.free -= tokens
    this.usedMs = nowMs
    this.#assertBalance()
    const { generation } = this
    const isValid = (atMs: number): boolean => {
      this.freeAt(atMs)
      return generation === this.generation
    }
    const end = (how: 'spent' | 'free', atMs: number): void => {
      if (isValid(atMs)) this[how] += tokens
      if (how === 'free') this.queue.wake()
      this.#assertBalance()
    }
    return { isValid, end }
  }

  /** Expires the allotment. By the member's clock this happens before it does in the state machine. */
  expire(): void {
    this.generation = Symbol()
    this.queue.expire()
    // Clients may have spent what they did not report, so the rest counts as spent, as it will in the state machine.
    this.spent = this.drawn - this.returned
    this.free = this.endMs = 0
  }

  /** Applies the outcome of a committed draw. */
  applyDraw(outcome: DrawOutcome, flows: readonly Flow[], sentMs: number, endMs: number, nowMs: number): void {
    const { allotmentId, granted, drawn, available, contended = false } = outcome
    // A queued take's shortfall must not cause smaller requests to be denied.
    const retryAfterMs = this.queue.drawing ? Math.min(outcome.retryAfterMs, this.cycleMs) : outcome.retryAfterMs
    this.#contended = contended
    this.isGone = outcome.version === 0
    this.sentMs = sentMs
    this.available = available
    this.#flows = flows
    this.updatedMs = nowMs
    // The account stays exhausted at least until its next cycle, which draws everything refilled meanwhile.
    this.exhaustedUntilMs = retryAfterMs > 0 ? Math.max(nowMs + retryAfterMs, this.lastDrawMs + this.cycleMs) : 0
    if (granted === 0) return
    this.usedMs = nowMs
    this.freeAt(nowMs)
    if (allotmentId === this.allotmentId) {
      // Tokens from a draw whose outcome was missed were never handed out, so they can be returned.
      this.returned += drawn - this.drawn - granted
    } else {
      this.expire()
      this.allotmentId = allotmentId
      // This member has no record of the allotment's earlier tokens, so they count as spent.
      this.spent = drawn - granted
      this.returned = this.#reportedSpent = this.#reportedReturned = 0
    }
    this.drawn = drawn
    this.free += granted
    this.endMs = Math.max(this.endMs, endMs)
    this.returnByMs = this.endMs - (endMs - sentMs) * L.returnEarlyShare
    this.freeAt(nowMs)
    this.#assertBalance()
  }

  /** Marks all free tokens as returned. The next draw reports them. */
  returnFree(): void {
    this.returned += this.free
    this.free = 0
  }

  // Client allotments

  grant(client: ClientAllotment, tokens: number, nowMs: number): void {
    this.free -= tokens
    this.usedMs = nowMs
    client.granted += tokens
    client.grantedMs = nowMs
    this.#assertBalance()
  }

  /** Applies a client's cumulative counts. Its allotment must have been granted from the member's current one. */
  applyClientReport(client: ClientAllotment, spent: number, returned: number): void {
    const nowSpent = Math.max(client.spent, Math.min(spent, client.granted - client.returned))
    const nowReturned = Math.max(client.returned, Math.min(returned, client.granted - nowSpent))
    this.spent += nowSpent - client.spent
    this.free += nowReturned - client.returned
    client.spent = nowSpent
    client.returned = nowReturned
    this.#assertBalance()
  }

  // Draws

  /** Whether there are spent or returned tokens to report. */
  get unreported(): boolean {
    return this.spent !== this.#reportedSpent || this.returned !== this.#reportedReturned
  }

  /** Spent tokens that the next report will add. */
  get unreportedSpent(): number {
    return this.spent - this.#reportedSpent
  }

  /** Tokens that the cluster counts as outstanding but that are free here, or already spent or returned. */
  get unheld(): number {
    return this.free + this.spent - this.#reportedSpent + this.returned - this.#reportedReturned
  }

  /** Returns the report for the next draw and marks it as sent, or null if there is nothing new. */
  takeReport(): UsageReport | null {
    if (this.allotmentId === 0 || !this.unreported) return null
    this.#reportedSpent = this.spent
    this.#reportedReturned = this.returned
    return { quota: this.name, allotmentId: this.allotmentId, spent: this.spent, returned: this.returned }
  }

  /** Tokens to draw in addition to those that requests are waiting for. Not positive if none are needed. */
  prefetchSize(members: number): number {
    const max = Math.floor(burstOf(this.view.spec) / (2 * members))
    if (max < this.#largestCost) return 0
    return Math.min(max, this.spare, Math.floor(this.#demandPerMs * L.prefetchMs)) - this.free
  }

  /** How many tokens may be held for future requests: what refills quickly, or a small part of what remains. */
  get spare(): number {
    return Math.max(Math.floor(this.#ownRefillPerMs * L.prefetchMs), Math.floor(this.remaining / L.spareDivisor))
  }

  /** Updates the demand estimate and the low watermark. Called at every tick. */
  updateDemand(nowMs: number): void {
    const elapsedMs = nowMs - this.#measuredMs
    if (elapsedMs < L.cycleMsMin) return
    this.#demandPerMs += L.demandSmoothing * (this.#requested / elapsedMs - this.#demandPerMs)
    if (this.#requested === 0 && this.#demandPerMs * L.prefetchMs < 0.5) this.#demandPerMs = 0
    this.#requested = 0
    this.#measuredMs = nowMs
    this.lowWatermark = Math.floor(Math.min(this.#demandPerMs * L.prefetchMs, this.spare) / 2)
  }

  /** Whether the account must be kept, and still needs ticks. */
  isActive(nowMs: number): boolean {
    return (
      this.endMs !== 0 ||
      this.unreported ||
      this.waiting > 0 ||
      this.queue.isActive(nowMs) ||
      this.#demandPerMs > 0 ||
      nowMs - this.requestedMs < L.accountIdleMs
    )
  }

  #assertBalance(): void {
    if (this.free >= 0 && this.spent + this.returned + this.free <= this.drawn) return
    throw new Error(
      `quota ${this.name}: ${this.free} free, ${this.spent} spent, ${this.returned} returned of ${this.drawn}`,
    )
  }
}

/** Milliseconds until every bucket holds `tokens`, assuming no takes. 0 if they all do now. */
export function refillWaitMs(flows: readonly Flow[], tokens: number): number {
  let longest = 0
  for (const flow of flows) {
    const ms = (tokens - flow.tokens) / flow.perMs
    if (ms > longest) longest = ms
  }
  return longest
}
