/**
 * Whose buckets count, so that the next leader goes on from where the last one was. A copy has an edition: the term and the turn of the leader up to
 * which it lacks nothing. A new leader may have been away, so it asks for the others' editions before it tells anything. It decides by key all the while.
 * Any message may be lost.
 */
import { KEY_FORMAT, type PeerId, peersOf } from '@leasehold/protocol'
import type { Replica } from '../../../replica/index.js'
import { QUOTA_LIMITS as L } from '../../limits.js'
import { type CopyMessage, encodeKeyMessage, KEY_MESSAGE, type SumMessage } from '../messages.js'
import type { KeyBuckets } from '../store/bucket-store.js'
import { MARK } from '../store/gcra-table.js'
import { BucketReceiver } from './receiver.js'
import { BucketSender } from './sender.js'

/** Two years of turns. */
const EDITIONS_PER_TERM = 2 ** 26

/**
 * Each state, and what leads out of it. Out of any, a new term in office leads to seeking, and the end of office to following.
 *
 *   following    hears whoever leads. Asked by him, it tells him everything (he is its `heir`), until he speaks himself
 *   seeking      has asked for editions. All have answered, or the time is over: inheriting where one is more than a turn ahead, else telling
 *   inheriting   hears that member. It has heard everything: telling. The other one is silent: seeking
 *   telling      tells all others
 */
type State =
  | { readonly is: 'following'; heir: PeerId | null }
  | { readonly is: 'seeking'; readonly untilMs: number; readonly editions: Map<PeerId, number> }
  | { readonly is: 'inheriting'; readonly from: PeerId; readonly sinceMs: number }
  | { readonly is: 'telling' }

export class LeaderCatchUp {
  readonly #replica: Replica
  readonly #buckets: KeyBuckets
  readonly #telling: BucketSender
  readonly #hearing: BucketReceiver
  #state: State = { is: 'following', heir: null }
  /** In which this member led last. */
  #term = 0

  constructor(replica: Replica, buckets: KeyBuckets) {
    this.#replica = replica
    this.#buckets = buckets
    this.#telling = new BucketSender(buckets)
    this.#hearing = new BucketReceiver(buckets)
  }

  /** This member itself is among them, and has no link. */
  get peers(): readonly PeerId[] {
    const { configuration } = this.#replica.state
    return configuration === null ? [] : peersOf(configuration)
  }

  /** Another member waits for this one, or this one for another. */
  get busy(): boolean {
    return this.#state.is === 'following' ? this.#state.heir !== null : this.#state.is !== 'telling'
  }

  /** Notices that this member has come into office, or lost it. Cheap enough for each decision. */
  look(nowMs: number): void {
    const { leads } = this.#replica
    if (leads === (this.#state.is !== 'following')) return
    if (!leads) {
      this.#state = { is: 'following', heir: null }
      this.#dropUntold(nowMs)
    } else if (this.#replica.state.format >= KEY_FORMAT) this.#seek(nowMs)
  }

  /** Once a second. */
  turn(nowMs: number): void {
    this.look(nowMs)
    const state = this.#state
    if (state.is === 'following') this.#follow(state, nowMs)
    else if (this.#term !== this.#replica.status.term) this.#seek(nowMs)
    else if (state.is === 'seeking' && nowMs < state.untilMs) this.#ask()
    else if (state.is === 'seeking') this.#choose(state.editions, nowMs)
    else if (state.is === 'inheriting' && nowMs - Math.max(state.sinceMs, this.#hearing.heardMs) >= L.keySilentMs)
      this.#seek(nowMs)
    else this.passOn(nowMs)
  }

  /** Where this member's buckets are those that count: tells what has changed. */
  passOn(nowMs: number): void {
    if (this.#state.is !== 'telling' || !this.#replica.leads) return
    this.#buckets.edition = Math.max(this.#buckets.edition + 1, this.#term * EDITIONS_PER_TERM)
    this.#tell(this.peers, nowMs)
  }

  heard(from: PeerId, message: CopyMessage, nowMs: number): void {
    const state = this.#state
    // What any other one says is of a time that is over.
    const counts = from === (state.is === 'inheriting' ? state.from : this.#replica.leaderPeer)
    if (message.kind === KEY_MESSAGE.seek) this.#offer(from)
    else if (message.kind === KEY_MESSAGE.edition) this.#offered(from, message.edition, nowMs)
    else if (message.kind === KEY_MESSAGE.again) this.#again(from, nowMs)
    else if (!counts) return
    else if (message.kind === KEY_MESSAGE.sum) this.#sum(from, message, nowMs)
    else if (message.kind === KEY_MESSAGE.dedup) this.#hearing.settled(message, nowMs)
    else {
      const view = this.#replica.state.quota(message.quota)
      if (view !== null) this.#hearing.rows(message, view, nowMs)
    }
  }

  #follow(state: { heir: PeerId | null }, nowMs: number): void {
    const leader = this.#replica.leaderPeer
    this.#dropUntold(nowMs)
    if (state.heir !== leader) state.heir = null
    if (leader === null || this.#replica.state.format < KEY_FORMAT) return
    if (state.heir !== null) this.#tell([leader], nowMs)
    // A leader that has no buckets, and is asked for none, would never look.
    else if (!this.#buckets.empty && nowMs - this.#hearing.heardMs >= L.exchangeMs) this.#offer(leader)
  }

  #dropUntold(nowMs: number): void {
    this.#buckets.changes(MARK.members, Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY, nowMs)
  }

  #seek(nowMs: number): void {
    this.#term = this.#replica.status.term
    const untilMs = nowMs + (this.#hearing.isCurrent(nowMs) ? L.keyAgainMs : L.keySilentMs)
    const editions = new Map<PeerId, number>()
    this.#state = { is: 'seeking', untilMs, editions }
    for (const peer of this.#ask()) editions.set(peer, Number.NaN)
    if (editions.size === 0) this.#choose(editions, nowMs)
  }

  /** Returns those who could be asked. */
  #ask(): readonly PeerId[] {
    return this.peers.filter((peer) => this.#replica.sendToPeer(peer, encodeKeyMessage({ kind: KEY_MESSAGE.seek })))
  }

  #offer(to: PeerId): void {
    this.#replica.sendToPeer(to, encodeKeyMessage({ kind: KEY_MESSAGE.edition, edition: this.#buckets.edition }))
  }

  #offered(from: PeerId, edition: number, nowMs: number): void {
    if (this.#state.is !== 'seeking') return
    const editions = this.#state.editions.set(from, edition)
    if (![...editions.values()].some(Number.isNaN)) this.#choose(editions, nowMs)
  }

  /** `editions`: NaN of those who have not answered. */
  #choose(editions: ReadonlyMap<PeerId, number>, nowMs: number): void {
    const ahead = [...editions].filter(([, edition]) => edition > this.#buckets.edition + 1)
    const from = ahead.sort(([, one], [, other]) => other - one)[0]?.[0]
    this.#telling.anew = true
    this.#state = from === undefined ? { is: 'telling' } : { is: 'inheriting', from, sinceMs: nowMs }
    if (from === undefined) this.passOn(nowMs)
    else this.#replica.sendToPeer(from, encodeKeyMessage({ kind: KEY_MESSAGE.again }))
  }

  #again(from: PeerId, nowMs: number): void {
    const state = this.#state
    this.#telling.anew = true
    if (state.is !== 'following' || from !== this.#replica.leaderPeer || state.heir === from) return
    state.heir = from
    this.#tell([from], nowMs)
  }

  #sum(from: PeerId, sum: SumMessage, nowMs: number): void {
    const state = this.#state
    if (state.is === 'following') state.heir = null
    if (!this.#hearing.sum(from, sum, nowMs))
      this.#replica.sendToPeer(from, encodeKeyMessage({ kind: KEY_MESSAGE.again }))
    else if (state.is === 'inheriting' && sum.whole) this.#state = { is: 'telling' }
  }

  #tell(peers: readonly PeerId[], nowMs: number): void {
    const messages = this.#telling.turn(nowMs)
    for (const peer of peers) for (const message of messages) this.#replica.sendToPeer(peer, message)
  }
}
