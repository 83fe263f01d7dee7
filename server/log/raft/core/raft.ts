/**
 * The entry point of the Raft core. It applies the term rules to each message, switches roles, and dispatches inputs to
 * the election, the leader's or follower's state, and the outbox. `RaftCore` documents the public methods.
 */
import type { LogIndex, PeerId, Term } from '@leasehold/protocol'
import { CommittedEntryReader } from './committed-entry-reader.js'
import { Election } from './election.js'
import { Follower } from './follower.js'
import { Leadership } from './leadership.js'
import { assertRaftLimits, RAFT_LIMITS, type RaftLimits } from './limits.js'
import { Membership } from './membership.js'
import { Node } from './node.js'
import { ReadRequests } from './reads.js'
import { StatusView } from './status.js'
import {
  type AckCheck,
  type Configuration,
  type Envelope,
  type Fetch,
  type LogEntry,
  MESSAGE,
  type Message,
  type RaftCore,
  type RaftStart,
  type RaftStatus,
  type ReadState,
  type Write,
} from './types.js'
import { isWellFormed } from './validate-message.js'

export class Raft<E extends LogEntry> implements RaftCore<E> {
  readonly #node: Node<E>
  readonly #election: Election<E>
  readonly #follower: Follower<E>
  readonly #readRequests: ReadRequests<E>
  readonly #committed: CommittedEntryReader<E>
  /** Null unless this member is the leader. */
  #leadership: Leadership<E> | null = null
  readonly status: RaftStatus
  defersCommitUpdates = false

  constructor(start: RaftStart, limits: RaftLimits = RAFT_LIMITS) {
    assertRaftLimits(limits)
    this.#node = new Node<E>(start, limits)
    this.#follower = new Follower(this.#node)
    this.#readRequests = new ReadRequests(this.#node)
    this.#committed = new CommittedEntryReader(this.#node)
    this.#election = new Election(this.#node, {
      becomeLeader: (supporters) => this.#becomeLeader(supporters),
      becomeFollower: (leader) => this.#becomeFollower(leader),
    })
    this.status = new StatusView(this.#node, () => this.#leadership?.progress ?? [])
  }

  get quorumFresh(): boolean {
    return this.#leadership?.quorumFresh ?? false
  }
  get idle(): boolean {
    return this.#leadership?.idle ?? this.#election.idle
  }
  get proposalBytesLeft(): number {
    return this.#leadership?.proposalBytesLeft ?? 0
  }
  get mayReconfigure(): boolean {
    return this.#leadership?.mayReconfigure ?? false
  }

  tick(): void {
    if (this.#leadership === null) this.#election.tick()
    else if (!this.#leadership.tick()) this.#becomeFollower(null)
  }

  step(from: PeerId, message: Message<E>): void {
    const node = this.#node
    if (from === node.id || !isWellFormed(message, node.limits)) return
    // A message proves that the link is up.
    if (node.disconnected.has(from)) this.linkUp(from)
    if (message.kind === MESSAGE.ackCheck) this.#onAckCheck(from, message)
    if (node.lost !== null) return
    switch (message.kind) {
      case MESSAGE.preVote:
        this.#election.onPreVote(from, message)
        return
      case MESSAGE.vote:
        if (message.term > node.term && this.#election.hasActiveLeader && !message.transfer) {
          this.#election.rejectVote(from, message)
          return
        }
        break
      case MESSAGE.preVoteReply:
        // A granted pre-vote carries a term that has not started, so it must not advance the local term.
        if (message.granted || message.term <= node.term) {
          this.#election.onPreVoteReply(from, message)
          return
        }
        break
    }
    if (this.#checkTerm(from, message)) this.#dispatch(from, message)
  }

  linkDown(peer: PeerId): void {
    const node = this.#node
    node.disconnected.add(peer)
    this.#leadership?.linkDown(peer)
    if (node.role === 'follower' && node.leader === peer) {
      node.leader = null
      this.#readRequests.leaderChanged()
      this.#election.shortenTimeout(peer)
    } else if (node.role !== 'leader') this.#election.linkDown()
  }

  linkUp(peer: PeerId): void {
    this.#node.disconnected.delete(peer)
    this.#leadership?.replication.linkUp(peer)
    this.#election.linkUp(peer)
  }

  propose(entries: readonly E[]): void {
    if (this.#leadership === null) throw new Error('only a leader can propose')
    this.#leadership.propose(entries)
  }

  readIndex(read: number): void {
    if (this.#leadership === null) this.#readRequests.request(read)
    else this.#leadership.reads.request(null, read)
  }

  written(): void {
    this.#node.outbox.written()
    this.#election.onWritten()
    this.#leadership?.written()
  }

  fetched(to: PeerId, entries: readonly E[]): void {
    if (to === this.#node.id) this.#committed.fetched(entries)
    else this.#leadership?.replication.fetched(to, entries)
  }

  fetchFailed(to: PeerId): void {
    if (to === this.#node.id) throw new Error('a committed, unapplied entry is missing from the log')
    this.#leadership?.replication.fetchFailed(to)
  }

  applied(index: LogIndex): void {
    this.#node.log.appliedTo(index)
    this.#election.onApplied()
  }

  reconfigured(configuration: Configuration): void {
    const node = this.#node
    // Send the commit index to removed members while they are still tracked, so that they learn of their removal.
    this.#leadership?.pump(false)
    node.membership = new Membership(configuration)
    if (this.#leadership === null) {
      // Votes that were requested under the old configuration are invalid.
      if (node.role !== 'follower') this.#becomeFollower(null)
      return
    }
    this.#leadership.reconfigured()
    if (node.membership.isVoter(node.id)) return
    this.#leadership.onRemoved()
    this.#becomeFollower(null)
  }

  trimmed(first: LogIndex): void {
    this.#node.log.trim(first)
  }

  needsSnapshot(index: LogIndex, term: Term): boolean {
    const { role, log, lost } = this.#node
    return lost === null && role !== 'leader' && index > log.commit && log.termAt(index) !== term
  }

  restored(index: LogIndex, term: Term, configuration: Configuration): void {
    const node = this.#node
    if (node.role === 'leader') throw new Error('a leader needs no snapshot')
    node.outbox.onSnapshotRestored()
    node.log.restore(index, term)
    this.#committed.onSnapshotRestored()
    node.membership = new Membership(configuration)
    if (term > node.term) node.enterTerm(term)
    this.#follower.onSnapshotRestored()
    if (node.role !== 'follower') this.#becomeFollower(null)
    if (node.leader !== null) {
      const installed = { kind: MESSAGE.snapshotReply, term: node.term, installed: true, index }
      node.outbox.sendAfterSync(node.leader, installed)
    }
  }

  snapshotFailed(to: PeerId): void {
    this.#leadership?.replication.snapshotFailed(to)
  }

  get transferring(): boolean {
    return this.#leadership?.transferring ?? false
  }

  transferLeadership(to: PeerId): boolean {
    return this.#leadership?.transferLeadership(to) ?? false
  }

  campaign(): void {
    this.#election.campaign()
  }

  takeMessages(): readonly Envelope<E>[] {
    this.#leadership?.pump(this.defersCommitUpdates)
    return this.#node.outbox.takeMessages()
  }

  takeWrite(): Write<E> | null {
    return this.#node.lost !== null ? null : this.#node.outbox.takeWrite()
  }

  takeCommitted(bytesMax: number): readonly E[] {
    return this.#committed.takeCommitted(bytesMax)
  }

  /** How many entries `takeCommitted` has yet to return, including those that must be fetched first. */
  get backlog(): number {
    const next = this.#node.log.nextToApply
    return next === null ? 0 : next.through - next.from + 1
  }

  takeReads(): readonly ReadState[] {
    this.#leadership?.pump(this.defersCommitUpdates)
    const { readStates } = this.#node
    if (readStates.length > 0) this.#node.readStates = []
    return readStates
  }

  takeFetches(): readonly Fetch[] {
    this.#leadership?.pump(this.defersCommitUpdates)
    const others = this.#leadership?.replication.takeFetches() ?? []
    const local = this.#committed.takeFetch()
    return local === null ? others : [...others, local]
  }

  takeSnapshots(): readonly PeerId[] {
    this.#leadership?.pump(this.defersCommitUpdates)
    return this.#leadership?.replication.takeSnapshots() ?? []
  }

  /** A member that has lost data stops participating for good, and reports the loss in reply to every check. */
  #onAckCheck(from: PeerId, check: AckCheck): void {
    const node = this.#node
    if (node.lost === null && !this.#follower.hasLost(check)) return
    const { term, index } = check
    if (node.lost === null) {
      node.lost = { leader: from, term, index }
      this.#becomeFollower(null)
    }
    node.outbox.send(from, { kind: MESSAGE.lost, term, index })
  }

  /** Adopts a higher term, and rejects or ignores a lower one. Returns whether the message should be handled. */
  #checkTerm(from: PeerId, message: Message<E>): boolean {
    const node = this.#node
    const { kind } = message
    const fromLeader = kind === MESSAGE.append || kind === MESSAGE.heartbeat || kind === MESSAGE.snapshot
    if (message.term > node.term) {
      // A new leader or candidate may be missing from the local configuration. Other unknown senders must not disrupt.
      if (!fromLeader && kind !== MESSAGE.vote && !node.membership.has(from)) return false
      node.enterTerm(message.term)
      this.#becomeFollower(fromLeader ? from : null)
    }
    if (message.term === node.term) return true
    this.#rejectStale(from, message)
    return false
  }

  /** Replies to a request from an earlier term with the current term, so that a deposed leader steps down. */
  #rejectStale(from: PeerId, message: Message<E>): void {
    const { outbox, term } = this.#node
    const none = 0 as LogIndex
    switch (message.kind) {
      case MESSAGE.append:
        outbox.send(from, {
          kind: MESSAGE.appendReply,
          term,
          accepted: false,
          index: message.previousIndex,
          hintIndex: none,
          hintTerm: 0 as Term,
        })
        return
      case MESSAGE.heartbeat:
        outbox.send(from, { kind: MESSAGE.heartbeatReply, term, round: 0 })
        return
      case MESSAGE.snapshot:
        outbox.send(from, { kind: MESSAGE.snapshotReply, term, installed: false, index: none })
        return
      case MESSAGE.vote:
        this.#election.rejectVote(from, { ...message, term })
        return
      case MESSAGE.readIndex:
        this.#rejectRead(from, message.read)
        return
    }
  }

  /** Handles a message of the current term. */
  #dispatch(from: PeerId, message: Message<E>): void {
    const node = this.#node
    switch (message.kind) {
      case MESSAGE.append:
        if (this.#acceptLeader(from)) this.#follower.onAppend(from, message)
        return
      case MESSAGE.heartbeat:
        if (this.#acceptLeader(from)) this.#follower.onHeartbeat(from, message)
        return
      case MESSAGE.snapshot:
        if (this.#acceptLeader(from)) this.#follower.onSnapshot(from, message)
        return
      case MESSAGE.vote:
        this.#election.onVote(from, message)
        return
      case MESSAGE.voteReply:
        this.#election.onVoteReply(from, message)
        return
      case MESSAGE.appendReply:
        this.#leadership?.onAppendReply(from, message)
        return
      case MESSAGE.heartbeatReply:
        this.#leadership?.onHeartbeatReply(from, message)
        return
      case MESSAGE.snapshotReply:
        this.#leadership?.onSnapshotReply(from, message)
        return
      case MESSAGE.lost:
        this.#leadership?.onLost(from)
        return
      case MESSAGE.timeoutNow:
        if (node.role === 'follower' && node.leader === from) this.#election.onTimeoutNow()
        return
      case MESSAGE.readIndex:
        if (!node.membership.has(from)) return
        if (this.#leadership !== null) this.#leadership.reads.request(from, message.read)
        else this.#rejectRead(from, message.read)
        return
      case MESSAGE.readIndexReply:
        if (node.leader === from) this.#readRequests.onReply(message)
        return
    }
  }

  #rejectRead(from: PeerId, read: number): void {
    const { outbox, term } = this.#node
    outbox.send(from, { kind: MESSAGE.readIndexReply, term, read, index: 0 as LogIndex })
  }

  /** Accepts the sender as this term's leader and resets the election timer. False if the term has another leader. */
  #acceptLeader(from: PeerId): boolean {
    const node = this.#node
    if (node.role === 'leader' || (node.leader !== null && node.leader !== from)) return false
    if (node.role === 'follower' && node.leader === from) this.#election.reset()
    else this.#becomeFollower(from)
    return true
  }

  #becomeLeader(supporters: readonly PeerId[]): void {
    const node = this.#node
    node.role = 'leader'
    node.leader = node.id
    this.#election.reset()
    this.#readRequests.leaderChanged()
    this.#leadership = new Leadership(node, supporters)
  }

  #becomeFollower(leader: PeerId | null): void {
    const node = this.#node
    node.role = 'follower'
    node.leader = leader
    this.#election.reset()
    this.#readRequests.leaderChanged()
    this.#leadership?.reads.rejectAll()
    this.#leadership = null
  }
}
