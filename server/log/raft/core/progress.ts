/** The leader's view of one follower: its replication state and the appends in flight to it. */
import { type LogIndex, logIndex, type PeerId, type Term, term } from '@leasehold/protocol'
import type { RaftLimits } from './limits.js'

/** The flow-control window: a fixed-size ring of the last index and the size of each append in flight. */
class Inflights {
  readonly #bytesMax: number
  readonly #ends: Float64Array
  readonly #sizes: Float64Array
  #first = 0
  #count = 0
  #bytes = 0

  constructor(limits: RaftLimits) {
    this.#bytesMax = limits.windowBytesMax
    this.#ends = new Float64Array(limits.windowMessagesMax)
    this.#sizes = new Float64Array(limits.windowMessagesMax)
  }

  get open(): boolean {
    return this.#count < this.#ends.length && this.#bytes < this.#bytesMax
  }

  push(end: LogIndex, bytes: number): void {
    if (!this.open) throw new Error('the window is full')
    const at = (this.#first + this.#count++) % this.#ends.length
    this.#ends[at] = end
    this.#sizes[at] = bytes
    this.#bytes += bytes
  }

  /** Frees every append that ends at or before `through`. */
  acknowledge(through: LogIndex): void {
    while (this.#count > 0 && this.#ends[this.#first]! <= through) {
      this.#bytes -= this.#sizes[this.#first]!
      this.#first = (this.#first + 1) % this.#ends.length
      this.#count--
    }
  }

  clear(): void {
    this.#count = 0
    this.#bytes = 0
  }
}

const NEVER = Number.NEGATIVE_INFINITY

export class Progress {
  readonly peer: PeerId
  readonly inflights: Inflights
  /** The leader's last index when it began to track this peer. */
  readonly trackedFrom: LogIndex
  /**
   * - probe: the last matching entry is unknown. One append at a time searches for it.
   * - replicate: appends are pipelined through the window.
   * - snapshot: the entries it needs have been trimmed. No appends are sent until it has installed a snapshot.
   * - lost: it has lost acknowledged writes. It is sent nothing and counts toward no quorum until it is replaced.
   */
  state: 'probe' | 'replicate' | 'snapshot' | 'lost' = 'probe'
  /** The last entry known to match and be durable there. Never decreases in a term, except to 0 in the lost state. */
  match: LogIndex = logIndex(0)
  /** The next entry to send. Greater than `match`. */
  next: LogIndex
  connected = true
  /** The leader's tick at the last reply. Used for CheckQuorum. */
  lastReplyTick = NEVER
  /** Like `lastReplyTick`, but cleared when the link closes. */
  lastActiveTick = NEVER
  /** The latest read round that it has confirmed. */
  round = 0
  /** In probe: send no probe now, because one is in flight, or there is no new entry or heartbeat reply yet. */
  paused = true
  /** When the last probe was sent. */
  probedTick = NEVER
  /** In probe: the end of the backoff after a failed snapshot. In snapshot: when to repeat the offer. */
  retryTick = 0
  /** In snapshot: the snapshot in flight includes at least this index. */
  snapshotIndex: LogIndex = logIndex(0)
  snapshotTerm: Term = term(0)
  /** Entries for it are being read from disk. */
  fetching = false
  /** Send an append even if it is empty, to detect a lost append or to deliver the commit index. */
  appendDue = false
  heartbeatDue = true
  /** Send an `AckCheck` for `match`: it may have restarted from an older copy of its data directory. */
  ackCheckDue = false
  /** The highest commit index that it has been sent. */
  sentCommit: LogIndex = logIndex(0)

  constructor(peer: PeerId, next: LogIndex, limits: RaftLimits) {
    this.peer = peer
    this.next = next
    this.trackedFrom = logIndex(next - 1)
    this.inflights = new Inflights(limits)
  }

  becomeProbe(next: LogIndex): void {
    this.state = 'probe'
    this.next = next
    this.paused = false
    this.sentCommit = logIndex(0)
    this.#resetInflights()
  }

  becomeReplicate(): void {
    this.state = 'replicate'
    this.retryTick = 0
    this.next = logIndex(this.match + 1)
    this.#resetInflights()
  }

  becomeSnapshot(snapshotIndex: LogIndex, snapshotTerm: Term): void {
    this.state = 'snapshot'
    this.snapshotIndex = snapshotIndex
    this.snapshotTerm = snapshotTerm
    this.#resetInflights()
  }

  /** Discards the follower's match index and activity, so that it counts toward no quorum. */
  becomeLost(): void {
    this.state = 'lost'
    this.match = logIndex(0)
    this.lastReplyTick = NEVER
    this.lastActiveTick = NEVER
    this.round = 0
    this.ackCheckDue = false
    this.#resetInflights()
  }

  recordReply(nowTick: number): void {
    this.lastReplyTick = nowTick
    this.lastActiveTick = nowTick
  }

  #resetInflights(): void {
    this.inflights.clear()
    this.appendDue = false
  }
}
