/**
 * What this member has of one quota. Of the tokens in its tab each is in one place: free (to be spent or passed on here), assigned to a queued client, passed on to clients,
 * spent, or returned. Only what nobody can spend any more is ever reported as spent or returned; whatever is left when the tab ends is lost.
 *
 * drawn = free + assigned + passed on + spent + returned, always.
 */
import {
  type Bandwidth,
  burstOf,
  type Flow,
  MICRO,
  type QuotaView,
  rateOf,
  type TabReport,
  tokensPerMsOf,
} from '@leasehold/protocol'
import type { DrawOutcome } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { ClientTab } from './client-allotments.js'
import { waitOf } from './refill-wait.js'
import type { TokenBalance } from './token-balance.js'
import { WaitQueue } from './wait-queue.js'

const FEW = 4

export class Account implements TokenBalance {
  readonly how = 'exact'
  readonly name: string
  view: QuotaView
  /** The newest version of the quota and those above it, and all their bandwidths. */
  version = 0
  bandwidths: readonly Bandwidth[] = []
  /** Tokens per millisecond of the slowest of those. */
  refillPerMs = 0
  readonly queue = new WaitQueue(this)
  /** 0: none. */
  tab = 0
  drawn = 0
  free = 0
  spent = 0
  returned = 0
  /** On the monotonic clock. */
  endMs = 0
  /** Clients that have tokens of this tab. */
  readonly clients = new Set<ClientTab>()
  /** The sessions that have had a reply, and so know that they can join the queue. */
  readonly answered = new WeakSet<object>()
  #reportedSpent = 0
  #reportedReturned = 0
  /** That the cluster had left to be drawn, as of the last draw; and when that was. */
  available = 0
  toldMs = Number.NEGATIVE_INFINITY
  /** When that draw was sent. */
  sentMs = Number.NEGATIVE_INFINITY
  #contended = false
  /** The buckets that all this comes out of, as of then. */
  #flows: readonly Flow[] = []
  /** Of the last draw, the claim that lacked least can be met then. */
  exhaustedUntilMs = 0
  /** Requests that wait for tokens of it. */
  waiting = 0
  /** Tokens asked for, a millisecond, lately. */
  #demandPerMs = 0
  #asked = 0
  /** Tokens that flow in, a millisecond. */
  #flowPerMs = 0
  /** The most that somebody had to have at once, lately: fewer in advance would help nobody like him, and be missing elsewhere. */
  #largest = 0
  #largestMs = Number.NEGATIVE_INFINITY
  #measuredMs: number
  askedMs: number
  /** Tokens of it came, were spent, or were passed on. */
  usedMs: number
  drawnMs = Number.NEGATIVE_INFINITY
  cycleMs: number = L.cycleMsMax
  /** With less free it is time to draw. */
  lowTokens = 0

  constructor(view: QuotaView, nowMs: number) {
    this.name = view.name
    this.view = view
    this.#measuredMs = nowMs
    this.askedMs = this.usedMs = nowMs
  }

  /** The quota, or one above it, was changed. `chain`: the quota first. What the last draw said about the buckets no longer holds. */
  see(chain: readonly QuotaView[], version: number): void {
    const view = chain[0]!
    this.view = view
    this.version = version
    this.bandwidths = chain.flatMap(({ spec }) => spec.bandwidths)
    this.refillPerMs = Math.min(...chain.map(({ spec }) => tokensPerMsOf(spec)))
    this.exhaustedUntilMs = 0
    this.#flows = []
    this.queue.wake()
    this.#flowPerMs = Math.min(...view.spec.bandwidths.map(rateOf).map(({ num, den }) => num / den / MICRO))
    const [burst, tokenMs] = [burstOf(view.spec), 1 / tokensPerMsOf(view.spec)]
    // A bucket of a few tokens fills only once it is known that they were spent: soon enough that steady traffic at the limit passes.
    const wishedMs = burst <= FEW ? tokenMs / 50 : (burst * tokenMs) / 4
    this.cycleMs = Math.min(Math.max(wishedMs, L.cycleMsMin), L.cycleMsMax)
  }

  /** Tokens that are left, as far as is known here. */
  get remaining(): number {
    return this.free + this.available
  }

  /** Somebody asks for so many, whether or not they are there. `least`: fewer are of no use to him. */
  asks(tokens: number, least: number, nowMs: number): void {
    this.#asked += tokens
    this.askedMs = nowMs
    if (least < this.#largest && nowMs - this.#largestMs < L.idleMs) return
    this.#largest = least
    this.#largestMs = nowMs
  }

  /** Tokens that may be spent or passed on now. */
  freeAt(nowMs: number): number {
    if (this.endMs !== 0 && nowMs >= this.endMs) this.end()
    return this.free
  }

  untilMs(tokens: number): number {
    const lacking = tokens - this.free - this.available
    // Where nothing is left, and nobody was refused, the next one who asks may have his share of what others want, too.
    if (lacking <= 0 || this.exhaustedUntilMs === 0) return 0
    return Math.max(this.exhaustedUntilMs, this.toldMs + this.refillMs(tokens))
  }

  /** How long after the last draw the buckets have so many tokens, with those that are free here, if nobody takes any. */
  refillMs(tokens: number): number {
    return waitOf(this.#flows, tokens - this.free)
  }

  /** A queued take lacks tokens, here or at another member. */
  isContended(nowMs: number): boolean {
    return this.queue.blocked || (this.#contended && nowMs - this.toldMs < L.idleMs)
  }

  /** Until one more token is left than now; 0: no more can be. */
  nextMs(nowMs: number): number {
    if (this.remaining >= burstOf(this.view.spec)) return 0
    return Math.max(1, Math.ceil(this.toldMs + waitOf(this.#flows, this.available + 1) - nowMs))
  }

  /** So many are free. */
  spend(tokens: number, nowMs: number): void {
    this.free -= tokens
    this.spent += tokens
    this.usedMs = nowMs
    this.#check()
  }

  /** The tab's time is over, by this member's clock: before it is by the cluster's. */
  end(): void {
    for (const client of this.clients) client.over = true
    this.clients.clear()
    this.queue.expire()
    // Nobody can spend any of it any more, and nobody knows what clients did: it counts as spent, as it will in the cluster.
    this.spent = this.drawn - this.returned
    this.free = this.endMs = 0
  }

  /** A draw was executed. */
  took(outcome: DrawOutcome, flows: readonly Flow[], sentMs: number, endMs: number, nowMs: number): void {
    const { tab, granted, drawn, available, contended = false } = outcome
    // What a queued take lacks says nothing about smaller requests.
    const retryAfterMs = this.queue.claiming ? Math.min(outcome.retryAfterMs, this.cycleMs) : outcome.retryAfterMs
    this.#contended = contended
    this.sentMs = sentMs
    this.available = available
    this.#flows = flows
    this.toldMs = nowMs
    // Not before the next draw is due, either: what flows in meanwhile is drawn with it.
    this.exhaustedUntilMs = retryAfterMs > 0 ? Math.max(nowMs + retryAfterMs, this.drawnMs + this.cycleMs) : 0
    if (granted === 0) return
    this.usedMs = nowMs
    this.freeAt(nowMs)
    if (tab === this.tab) {
      // What a draw brought of which nothing was heard here: nobody has it.
      this.returned += drawn - this.drawn - granted
    } else {
      this.end()
      this.tab = tab
      // Of a tab that is not known here any more all that came before has ended.
      this.spent = drawn - granted
      this.returned = this.#reportedSpent = this.#reportedReturned = 0
    }
    this.drawn = drawn
    this.free += granted
    this.endMs = Math.max(this.endMs, endMs)
    this.freeAt(nowMs)
    this.#check()
  }

  /** What is free goes back. */
  giveBack(): void {
    this.returned += this.free
    this.free = 0
  }

  // What clients have

  passOn(client: ClientTab, tokens: number, nowMs: number): void {
    this.free -= tokens
    this.usedMs = nowMs
    client.granted += tokens
    client.passedMs = nowMs
    this.clients.add(client)
    this.#check()
  }

  /** Of a client whose tokens are of this tab. Cumulative. */
  reported(client: ClientTab, spent: number, returned: number): void {
    const nowSpent = Math.max(client.spent, Math.min(spent, client.granted - client.returned))
    const nowReturned = Math.max(client.returned, Math.min(returned, client.granted - nowSpent))
    this.spent += nowSpent - client.spent
    this.free += nowReturned - client.returned
    client.spent = nowSpent
    client.returned = nowReturned
    this.#check()
  }

  // Draws

  /** Something became known that the cluster does not know yet. */
  get unreported(): boolean {
    return this.spent !== this.#reportedSpent || this.returned !== this.#reportedReturned
  }

  /** Tokens that the cluster counts as outstanding, and that are free here or no longer held by anybody. */
  get unheld(): number {
    return this.free + this.spent - this.#reportedSpent + this.returned - this.#reportedReturned
  }

  /** What is to be said with the next draw; null: nothing new. */
  report(): TabReport | null {
    if (this.tab === 0 || !this.unreported) return null
    this.#reportedSpent = this.spent
    this.#reportedReturned = this.returned
    return { quota: this.name, tab: this.tab, spent: this.spent, returned: this.returned }
  }

  /** Tokens to draw beyond what is waited for. */
  aheadOf(members: number): number {
    const most = Math.floor(burstOf(this.view.spec) / (2 * members))
    if (most < this.#largest) return 0
    return Math.min(most, this.spare, Math.floor(this.#demandPerMs * L.aheadMs)) - this.free
  }

  /** So many may be kept for those who have not asked yet: they flow in again soon, or are a small part of what is left. All others find the rest. */
  get spare(): number {
    return Math.max(Math.floor(this.#flowPerMs * L.aheadMs), Math.floor(this.remaining / L.spareParts))
  }

  /** At a tick: what is asked for, lately. */
  measure(nowMs: number): void {
    const elapsedMs = nowMs - this.#measuredMs
    if (elapsedMs < L.cycleMsMin) return
    this.#demandPerMs += L.demandShare * (this.#asked / elapsedMs - this.#demandPerMs)
    if (this.#asked === 0 && this.#demandPerMs * L.aheadMs < 0.5) this.#demandPerMs = 0
    this.#asked = 0
    this.#measuredMs = nowMs
    this.lowTokens = Math.floor(Math.min(this.#demandPerMs * L.aheadMs, this.spare) / 2)
  }

  /** Something here goes on by itself. */
  isActive(nowMs: number): boolean {
    return (
      this.endMs !== 0 ||
      this.unreported ||
      this.waiting > 0 ||
      this.queue.isActive(nowMs) ||
      this.#demandPerMs > 0 ||
      nowMs - this.askedMs < L.forgetMs
    )
  }

  #check(): void {
    if (this.free >= 0 && this.spent + this.returned + this.free <= this.drawn) return
    throw new Error(
      `quota ${this.name}: ${this.free} free, ${this.spent} spent, ${this.returned} returned of ${this.drawn}`,
    )
  }
}
