/**
 * Linearizable reads without a log entry (ReadIndex; Ongaro's thesis, 6.4). The leader records its commit index,
 * confirms its leadership with a round of heartbeats, and then replies. Reads that arrive during a round share the
 * next one.
 *
 * Invariants: a read is confirmed only by a round that started after it arrived. No round starts before an entry of the
 * current term is committed, because until then the leader's commit index may be too low.
 */
import { logIndex, type PeerId } from '@leasehold/protocol'
import type { Node } from './node.js'
import type { Progress } from './progress.js'
import type { ProgressTracker } from './progress-tracker.js'
import { type LogEntry, MESSAGE, type ReadIndexReply } from './types.js'

const REJECTED = logIndex(0)
const roundOf = (progress: Progress) => progress.round

interface PendingRead {
  /** Null for a local read. */
  readonly from: PeerId | null
  readonly read: number
}

/** The leader's side of ReadIndex, for one term. */
export class ReadRounds<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #tracker: ProgressTracker<E>
  /** Reads that wait for the next round. */
  #queued: PendingRead[] = []
  /** Reads in the current round. */
  #inFlight: PendingRead[] = []
  #index = REJECTED
  #round = 0

  constructor(node: Node<E>, tracker: ProgressTracker<E>) {
    this.#node = node
    this.#tracker = tracker
  }

  /** The round number to put in heartbeats, or 0 if no round is in progress. */
  get round(): number {
    return this.#inFlight.length > 0 ? this.#round : 0
  }

  request(from: PeerId | null, read: number): void {
    if (this.#queued.length < this.#node.limits.readsMax) this.#queued.push({ from, read })
    else this.#reply({ from, read }, REJECTED)
  }

  /** Starts the next round if one is due. It completes immediately if the leader alone is a quorum. */
  pump(committedInTerm: boolean): void {
    if (!committedInTerm || this.#queued.length === 0 || this.#inFlight.length > 0) return
    this.#inFlight = this.#queued
    this.#queued = []
    this.#index = this.#node.log.commit
    this.#round++
    for (const progress of this.#tracker.others) progress.heartbeatDue = true
    this.maybeComplete()
  }

  recordAck(progress: Progress, round: number): void {
    if (round > progress.round && round <= this.#round) progress.round = round
    this.maybeComplete()
  }

  /** Completes the current round if a quorum has confirmed it. */
  maybeComplete(): void {
    if (this.#inFlight.length === 0 || this.#tracker.quorumValue(roundOf) < this.#round) return
    for (const pending of this.#inFlight) this.#reply(pending, this.#index)
    this.#inFlight = []
  }

  /** Rejects all pending reads. Called when the leader steps down. */
  rejectAll(): void {
    for (const pending of [...this.#inFlight, ...this.#queued]) this.#reply(pending, REJECTED)
    this.#inFlight = []
    this.#queued = []
  }

  #reply({ from, read }: PendingRead, index: typeof REJECTED): void {
    const { readStates, outbox, term } = this.#node
    if (from === null) {
      readStates.push({ read, index })
      return
    }
    outbox.send(from, { kind: MESSAGE.readIndexReply, term, read, index })
    // The follower cannot serve the read until its own commit index reaches the read index.
    const progress = this.#tracker.get(from)
    if (progress !== undefined && progress.sentCommit < index) progress.appendDue = true
  }
}

/** The follower's side of ReadIndex: forwards reads to the leader. */
export class ReadRequests<E extends LogEntry> {
  readonly #node: Node<E>
  /** The ids of unanswered reads, in order. */
  #pending: number[] = []
  /** The leader that they were sent to, in `#term`. */
  #leader: PeerId | null = null
  #term = 0

  constructor(node: Node<E>) {
    this.#node = node
  }

  request(read: number): void {
    const { leader, readStates, limits, outbox, term } = this.#node
    if (leader === null || this.#pending.length >= limits.readsMax) {
      readStates.push({ read, index: REJECTED })
      return
    }
    this.#pending.push(read)
    this.#leader = leader
    this.#term = term
    outbox.send(leader, { kind: MESSAGE.readIndex, term, read })
  }

  onReply(reply: ReadIndexReply): void {
    if (!this.#pending.includes(reply.read)) return
    if (reply.index === REJECTED) {
      this.#pending = this.#pending.filter((read) => read !== reply.read)
      this.#node.readStates.push({ read: reply.read, index: REJECTED })
      return
    }
    // An index confirmed for a later read is also valid for earlier reads, whose own replies may have been lost.
    let count = 0
    while (count < this.#pending.length && this.#pending[count]! <= reply.read) count++
    for (const read of this.#pending.splice(0, count)) this.#node.readStates.push({ read, index: reply.index })
  }

  /** Rejects the pending reads if the leader or the term has changed, because their replies may never arrive. */
  leaderChanged(): void {
    const { leader, term, readStates } = this.#node
    if (this.#pending.length === 0 || (this.#leader === leader && this.#term === term)) return
    for (const read of this.#pending) readStates.push({ read, index: REJECTED })
    this.#pending = []
  }
}
