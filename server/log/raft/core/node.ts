/**
 * The state that all parts of the Raft core share: identity, role, term, vote, log and outbox. The term and the vote
 * change only through `enterTerm` and `vote`, so every change is staged to be written.
 */
import type { PeerId, Term } from '@leasehold/protocol'
import type { RaftLimits } from './limits.js'
import { Log } from './log.js'
import { Membership } from './membership.js'
import { RaftOutbox } from './outbox.js'
import type { DataLoss, LogEntry, RaftStart, ReadState, Role } from './types.js'

export class Node<E extends LogEntry> {
  readonly id: PeerId
  readonly limits: RaftLimits
  readonly random: () => number
  readonly log: Log<E>
  readonly outbox: RaftOutbox<E>
  /** Results of local reads, until the driver takes them. */
  readStates: ReadState[] = []
  /** Peers whose link is known to be closed. All others are assumed to be connected. */
  readonly disconnected = new Set<PeerId>()
  membership: Membership
  role: Role = 'follower'
  /** Null if unknown. On the leader, its own id. */
  leader: PeerId | null = null
  /** Set, permanently, if the data directory turns out to have lost acknowledged writes. */
  lost: DataLoss | null = null
  /** Never decreases. */
  #term: Term
  /** Set at most once per term. */
  #votedFor: PeerId | null

  constructor(start: RaftStart, limits: RaftLimits) {
    this.id = start.id
    this.limits = limits
    this.random = start.random
    this.#term = start.hardState.term
    this.#votedFor = start.hardState.votedFor
    this.log = new Log<E>(start, limits)
    this.outbox = new RaftOutbox<E>(this.log, start.hardState)
    this.membership = new Membership(start.configuration)
    if (this.log.lastTerm > this.#term) throw new Error('the last log entry has a higher term than the stored term')
  }

  get term(): Term {
    return this.#term
  }
  get votedFor(): PeerId | null {
    return this.#votedFor
  }

  /**
   * Whether this member may become leader: it is a voter, its configuration is current, and it has lost no data. An
   * outgoing voter qualifies too, because all incoming voters may lack entries that the outgoing majority has.
   */
  get promotable(): boolean {
    return this.membership.isVoter(this.id) && !this.log.hasOutdatedConfig && this.lost === null
  }

  /** Moves to a higher term and clears the vote. */
  enterTerm(term: Term): void {
    if (term <= this.#term) throw new Error('the term must increase')
    this.#term = term
    this.#votedFor = null
    this.outbox.stageHardState({ term, votedFor: null })
  }

  vote(peer: PeerId): void {
    if (this.#votedFor === peer) return
    if (this.#votedFor !== null) throw new Error('already voted in this term')
    this.#votedFor = peer
    this.outbox.stageHardState({ term: this.#term, votedFor: peer })
  }
}
