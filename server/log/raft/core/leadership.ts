/**
 * The leader's state for one term. It appends proposals, advances the commit index and runs CheckQuorum. It is created
 * when an election is won, and discarded when the leader steps down.
 *
 * Invariant: an entry of an earlier term is never committed by counting replicas. It commits only together with a later
 * entry of the current term (Raft paper, 5.4.2).
 */
import { type LogIndex, logIndex, type PeerId } from '@leasehold/protocol'
import { LeadershipTransfer } from './leadership-transfer.js'
import type { Node } from './node.js'
import type { Progress } from './progress.js'
import { ProgressTracker } from './progress-tracker.js'
import { ReadRounds } from './reads.js'
import { Replication } from './replication.js'
import {
  type AppendReply,
  type HeartbeatReply,
  type LogEntry,
  MESSAGE,
  type PeerProgress,
  type SnapshotReply,
} from './types.js'

const matchOf = (progress: Progress) => progress.match
const lastReplyOf = (progress: Progress) => progress.lastReplyTick
const lastActiveOf = (progress: Progress) => progress.lastActiveTick

export class Leadership<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #tracker: ProgressTracker<E>
  readonly replication: Replication<E>
  readonly #transfer: LeadershipTransfer<E>
  readonly reads: ReadRounds<E>
  /** The last index at the time of the election. Every later entry is of this term. */
  readonly #electionIndex: LogIndex
  #nowTick = 0
  /** The commit index at each tick of the last election timeout: a ring, indexed by tick. */
  readonly #recentCommits: Float64Array
  /** When the configuration last changed. CheckQuorum restarts here, to give new voters time to reply. */
  #graceTick = 0
  /** The total size of this term's uncommitted entries. */
  #uncommittedBytes = 0

  constructor(node: Node<E>, supporters: readonly PeerId[]) {
    this.#node = node
    this.#electionIndex = node.log.last
    this.#recentCommits = new Float64Array(node.limits.electionTicksMin)
    this.#tracker = new ProgressTracker(node)
    this.replication = new Replication(node, this.#tracker)
    this.#transfer = new LeadershipTransfer(node, this.#tracker)
    this.reads = new ReadRounds(node, this.#tracker)
    for (const peer of supporters) {
      const progress = this.#tracker.get(peer)
      if (progress?.connected) progress.recordReply(0)
    }
  }

  get quorumFresh(): boolean {
    return this.#nowTick - this.#tracker.quorumValue(lastActiveOf) < this.#node.limits.electionTicksMin
  }
  /** Whether the next tick has nothing to do: no heartbeat, no CheckQuorum failure and no transfer in progress. */
  get idle(): boolean {
    const next = this.#nowTick + 1
    return next % this.#node.limits.heartbeatTicks !== 0 && !this.#transfer.inProgress && this.#hasQuorumAt(next)
  }
  get proposalBytesLeft(): number {
    return this.#transfer.inProgress ? 0 : this.#node.limits.uncommittedBytesMax - this.#uncommittedBytes
  }
  get mayReconfigure(): boolean {
    const { log } = this.#node
    return !log.hasUnappliedConfig && this.#committedInTerm && log.applied >= this.#electionIndex
  }
  get #committedInTerm(): boolean {
    return this.#node.log.commit > this.#electionIndex
  }
  get progress(): readonly PeerProgress[] {
    const oldestCommit = this.#recentCommits[(this.#nowTick + 1) % this.#recentCommits.length]!
    return this.#tracker.others.map((progress) => {
      const { peer, state, match, next, lastActiveTick, trackedFrom } = progress
      const silentTicks = this.#nowTick - lastActiveTick
      const active = silentTicks < this.#node.limits.electionTicksMin
      const caughtUp = state === 'replicate' && match >= Math.max(oldestCommit, trackedFrom)
      return { peer, state, match, next, active, silentTicks, caughtUp }
    })
  }

  /** Returns false if no quorum has replied within an election timeout. The leader must then step down. */
  tick(): boolean {
    const { heartbeatTicks } = this.#node.limits
    this.#nowTick++
    this.#recentCommits[this.#nowTick % this.#recentCommits.length] = this.#node.log.commit
    if (this.#nowTick % heartbeatTicks === 0) for (const progress of this.#tracker.others) progress.heartbeatDue = true
    this.#transfer.tick(this.#nowTick)
    return this.#hasQuorumAt(this.#nowTick)
  }

  propose(entries: readonly E[]): void {
    const { log, term } = this.#node
    let reconfigurations = this.mayReconfigure ? 0 : 1
    entries.forEach((entry, i) => {
      if (entry.index !== log.last + 1 + i || entry.term !== term)
        throw new Error('proposed entries must continue the log in the current term')
      if (entry.reconfigures && ++reconfigurations > 1) throw new Error('only one configuration change at a time')
    })
    if (log.last === this.#electionIndex) this.replication.startProbing()
    for (const entry of entries) {
      log.append(entry)
      this.#uncommittedBytes += entry.bytes
    }
  }

  /** Counts the leader's own synced entries toward the quorum. */
  written(): void {
    this.#tracker.self.match = this.#node.log.synced
    this.#maybeCommit()
  }

  /** Puts everything that may be sent now into the outbox. */
  pump(defersCommitUpdates: boolean): void {
    this.reads.pump(this.#committedInTerm)
    this.replication.pump(this.#nowTick, this.reads.round, defersCommitUpdates)
  }

  onAppendReply(from: PeerId, reply: AppendReply): void {
    const progress = this.#recordReply(from)
    if (progress === undefined) return
    this.replication.onAppendReply(progress, reply)
    this.#maybeCommit()
    this.#transfer.maybeSendTimeoutNow()
  }

  onHeartbeatReply(from: PeerId, reply: HeartbeatReply): void {
    const progress = this.#recordReply(from)
    if (progress === undefined) return
    this.replication.onHeartbeatReply(progress)
    this.reads.recordAck(progress, reply.round)
  }

  onSnapshotReply(from: PeerId, reply: SnapshotReply): void {
    const progress = this.#recordReply(from)
    if (progress !== undefined) this.replication.onSnapshotReply(progress, reply)
  }

  /** The follower reports that it has lost data. None of its acknowledgments, from any term, count any longer. */
  onLost(from: PeerId): void {
    this.#tracker.get(from)?.becomeLost()
    this.#transfer.abortIfTarget(from)
  }

  linkDown(peer: PeerId): void {
    this.replication.linkDown(peer)
    this.#transfer.abortIfTarget(peer)
  }

  reconfigured(): void {
    this.#graceTick = this.#nowTick
    this.#tracker.reconfigure()
    this.#transfer.reconfigured()
    this.#maybeCommit()
    this.reads.maybeComplete()
  }

  get transferring(): boolean {
    return this.#transfer.inProgress
  }

  transferLeadership(to: PeerId): boolean {
    return this.#transfer.start(to, this.#nowTick)
  }

  /** Called before a removed leader steps down. Sends the commit index, and TimeoutNow to an up-to-date voter. */
  onRemoved(): void {
    const { outbox, membership, log, term } = this.#node
    this.pump(false)
    const [successor] = this.#tracker.others
      .filter(({ peer, connected, match }) => connected && match === log.last && membership.isIncomingVoter(peer))
      .sort((a, b) => b.lastActiveTick - a.lastActiveTick)
    if (successor !== undefined) outbox.send(successor.peer, { kind: MESSAGE.timeoutNow, term })
  }

  /** Whether CheckQuorum passes at `tick`, given the replies so far. */
  #hasQuorumAt(tick: number): boolean {
    return tick - Math.max(this.#tracker.quorumValue(lastReplyOf), this.#graceTick) < this.#node.limits.electionTicksMin
  }

  #recordReply(from: PeerId): Progress | undefined {
    const progress = this.#tracker.get(from)
    if (progress === undefined || progress.state === 'lost') return undefined
    progress.recordReply(this.#nowTick)
    return progress
  }

  #maybeCommit(): void {
    const { log, term } = this.#node
    const index = logIndex(this.#tracker.quorumValue(matchOf))
    if (index <= log.commit || log.termAt(index) !== term) return
    for (let i = Math.max(log.commit, this.#electionIndex) + 1; i <= index; i++) {
      this.#uncommittedBytes -= log.bytesOf(logIndex(i))
    }
    log.commitTo(index)
  }
}
