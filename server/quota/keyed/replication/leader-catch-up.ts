/**
 * The replication state machine: decides whose copy of the buckets is authoritative after a leader change. Each copy
 * has a version, made of the term and the leader's tick up to which it is complete. A new leader may have missed
 * updates, so it polls the other members' versions and fetches a newer copy before it replicates anything. It keeps
 * serving takes meanwhile. Any message may be lost.
 */
import { KEY_FORMAT, type PeerId, peersOf } from '@leasehold/protocol'
import type { Replica } from '../../../replica/index.js'
import { QUOTA_LIMITS as L } from '../../limits.js'
import { type CopyMessage, encodeKeyMessage, KEY_MESSAGE, type SumMessage } from '../messages.js'
import type { KeyBuckets } from '../store/bucket-store.js'
import { MARK } from '../store/gcra-table.js'
import { BucketReceiver } from './receiver.js'
import { BucketSender } from './sender.js'

/** Enough for two years at one tick per second. */
const EDITIONS_PER_TERM = 2 ** 26

/**
 * From any state, winning an election leads to `polling`, and losing leadership leads to `following`.
 *
 * - `following`: applies the leader's updates. If the leader requests this member's copy, it becomes the `fetcher`
 *   and is sent updates until it starts to replicate itself.
 * - `polling`: waits for the other members' versions. Once all have responded or the time is up, moves to `fetching`
 *   if a copy is more than one tick ahead, and otherwise to `replicating`.
 * - `fetching`: applies that member's copy. Moves to `replicating` when it is complete, or back to `polling` if the
 *   member stops sending.
 * - `replicating`: sends updates to all other members.
 */
type State =
  | { readonly is: 'following'; heir: PeerId | null }
  | { readonly is: 'polling'; readonly untilMs: number; readonly editions: Map<PeerId, number> }
  | { readonly is: 'fetching'; readonly from: PeerId; readonly sinceMs: number }
  | { readonly is: 'replicating' }

export class LeaderCatchUp {
  readonly #replica: Replica
  readonly #buckets: KeyBuckets
  readonly #sender: BucketSender
  readonly #receiver: BucketReceiver
  #state: State = { is: 'following', heir: null }
  /** The term in which this member was last the leader. */
  #term = 0

  constructor(replica: Replica, buckets: KeyBuckets) {
    this.#replica = replica
    this.#buckets = buckets
    this.#sender = new BucketSender(buckets)
    this.#receiver = new BucketReceiver(buckets)
  }

  /** All members, including this one. Sending to itself fails harmlessly. */
  get peers(): readonly PeerId[] {
    const { configuration } = this.#replica.state
    return configuration === null ? [] : peersOf(configuration)
  }

  /** Whether this member is taking part in a new leader's catch-up, on either side. */
  get busy(): boolean {
    return this.#state.is === 'following' ? this.#state.heir !== null : this.#state.is !== 'replicating'
  }

  /** Changes state if this member has gained or lost leadership. Cheap enough to call for every take. */
  look(nowMs: number): void {
    const { leads } = this.#replica
    if (leads === (this.#state.is !== 'following')) return
    if (!leads) {
      this.#state = { is: 'following', heir: null }
      this.#discardUnsent(nowMs)
    } else if (this.#replica.state.format >= KEY_FORMAT) this.#startPolling(nowMs)
  }

  /** Called once a second. */
  turn(nowMs: number): void {
    this.look(nowMs)
    const state = this.#state
    if (state.is === 'following') this.#tickAsFollower(state, nowMs)
    else if (this.#term !== this.#replica.status.term) this.#startPolling(nowMs)
    else if (state.is === 'polling' && nowMs < state.untilMs) this.#queryVersions()
    else if (state.is === 'polling') this.#chooseCopy(state.editions, nowMs)
    else if (state.is === 'fetching' && nowMs - Math.max(state.sinceMs, this.#receiver.heardMs) >= L.keySilentMs)
      this.#startPolling(nowMs)
    else this.passOn(nowMs)
  }

  /** Sends the changed buckets to all members, if this member's copy is authoritative. */
  passOn(nowMs: number): void {
    if (this.#state.is !== 'replicating' || !this.#replica.leads) return
    this.#buckets.edition = Math.max(this.#buckets.edition + 1, this.#term * EDITIONS_PER_TERM)
    this.#sendUpdates(this.peers, nowMs)
  }

  heard(from: PeerId, message: CopyMessage, nowMs: number): void {
    const state = this.#state
    // Updates from any other member are stale.
    const counts = from === (state.is === 'fetching' ? state.from : this.#replica.leaderPeer)
    if (message.kind === KEY_MESSAGE.seek) this.#sendVersion(from)
    else if (message.kind === KEY_MESSAGE.edition) this.#handleVersion(from, message.edition, nowMs)
    else if (message.kind === KEY_MESSAGE.again) this.#handleResync(from, nowMs)
    else if (!counts) return
    else if (message.kind === KEY_MESSAGE.sum) this.#handleProgress(from, message, nowMs)
    else if (message.kind === KEY_MESSAGE.dedup) this.#receiver.settled(message, nowMs)
    else {
      const view = this.#replica.state.quota(message.quota)
      if (view !== null) this.#receiver.rows(message, view, nowMs)
    }
  }

  #tickAsFollower(state: { heir: PeerId | null }, nowMs: number): void {
    const leader = this.#replica.leaderPeer
    this.#discardUnsent(nowMs)
    if (state.heir !== leader) state.heir = null
    if (leader === null || this.#replica.state.format < KEY_FORMAT) return
    if (state.heir !== null) this.#sendUpdates([leader], nowMs)
    // A leader with no buckets and no traffic has not started its sync. This message starts it.
    else if (!this.#buckets.empty && nowMs - this.#receiver.heardMs >= L.exchangeMs) this.#sendVersion(leader)
  }

  #discardUnsent(nowMs: number): void {
    this.#buckets.changes(MARK.members, Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY, nowMs)
  }

  #startPolling(nowMs: number): void {
    this.#term = this.#replica.status.term
    const untilMs = nowMs + (this.#receiver.isCurrent(nowMs) ? L.keyAgainMs : L.keySilentMs)
    const editions = new Map<PeerId, number>()
    this.#state = { is: 'polling', untilMs, editions }
    for (const peer of this.#queryVersions()) editions.set(peer, Number.NaN)
    if (editions.size === 0) this.#chooseCopy(editions, nowMs)
  }

  /** Sends the version query, and returns the members that are reachable. */
  #queryVersions(): readonly PeerId[] {
    return this.peers.filter((peer) => this.#replica.sendToPeer(peer, encodeKeyMessage({ kind: KEY_MESSAGE.seek })))
  }

  #sendVersion(to: PeerId): void {
    this.#replica.sendToPeer(to, encodeKeyMessage({ kind: KEY_MESSAGE.edition, edition: this.#buckets.edition }))
  }

  #handleVersion(from: PeerId, edition: number, nowMs: number): void {
    if (this.#state.is !== 'polling') return
    const editions = this.#state.editions.set(from, edition)
    if (![...editions.values()].some(Number.isNaN)) this.#chooseCopy(editions, nowMs)
  }

  /** Picks the copy to continue from. `versions` has NaN for members that did not respond. */
  #chooseCopy(editions: ReadonlyMap<PeerId, number>, nowMs: number): void {
    const ahead = [...editions].filter(([, edition]) => edition > this.#buckets.edition + 1)
    const from = ahead.sort(([, one], [, other]) => other - one)[0]?.[0]
    this.#sender.anew = true
    this.#state = from === undefined ? { is: 'replicating' } : { is: 'fetching', from, sinceMs: nowMs }
    if (from === undefined) this.passOn(nowMs)
    else this.#replica.sendToPeer(from, encodeKeyMessage({ kind: KEY_MESSAGE.again }))
  }

  #handleResync(from: PeerId, nowMs: number): void {
    const state = this.#state
    this.#sender.anew = true
    if (state.is !== 'following' || from !== this.#replica.leaderPeer || state.heir === from) return
    state.heir = from
    this.#sendUpdates([from], nowMs)
  }

  #handleProgress(from: PeerId, sum: SumMessage, nowMs: number): void {
    const state = this.#state
    if (state.is === 'following') state.heir = null
    if (!this.#receiver.sum(from, sum, nowMs))
      this.#replica.sendToPeer(from, encodeKeyMessage({ kind: KEY_MESSAGE.again }))
    else if (state.is === 'fetching' && sum.whole) this.#state = { is: 'replicating' }
  }

  #sendUpdates(peers: readonly PeerId[], nowMs: number): void {
    const messages = this.#sender.turn(nowMs)
    for (const peer of peers) for (const message of messages) this.#replica.sendToPeer(peer, message)
  }
}
