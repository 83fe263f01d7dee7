/**
 * The interface of the Raft core: its messages, inputs and outputs.
 *
 * The core is deterministic and synchronous. It reads no clock or disk, its randomness is injected, and peer ids are
 * opaque to it. The driver (`server/log/raft/raft-log.ts`) calls an input and then takes the outputs:
 *
 *   on each tick:                raft.tick()
 *   on a message:                raft.step(from, message)
 *   on new commands:             raft.propose(entries)              leader only, while raft.proposalBytesLeft > 0
 *
 *   after each input:            send(raft.takeMessages())
 *     if no write is in flight:  write = raft.takeWrite(); save write.hardState, then write.entries; sync;
 *                                raft.written(); send(write.replies)    never before the sync
 *     committed entries:         apply(raft.takeCommitted(bytes)); raft.applied(index)
 *                                raft.reconfigured(configuration)       for each configuration entry
 *     reads, fetches, snapshots: raft.takeReads(), takeFetches(), takeSnapshots()
 */
import type { LogIndex, PeerId, Term } from '@leasehold/protocol'

/** The cluster's members. A quorum is a majority of `voters` and, during joint consensus, also of `outgoing`. */
export interface Configuration {
  readonly voters: readonly PeerId[]
  /** The voters before the change in progress. Empty unless the configuration is joint. */
  readonly outgoing: readonly PeerId[]
  readonly learners: readonly PeerId[]
}

/** The fields of an entry that the core needs. The driver may add others. */
export interface LogEntry {
  readonly term: Term
  readonly index: LogIndex
  /** Whether this is a configuration entry. A leader proposes one only after it has applied the previous one. */
  readonly reconfigures: boolean
  /** The approximate size on the wire and in memory. */
  readonly bytes: number
}

export interface HardState {
  readonly term: Term
  readonly votedFor: PeerId | null
}

export const MESSAGE = {
  preVote: 1,
  preVoteReply: 2,
  vote: 3,
  voteReply: 4,
  append: 5,
  appendReply: 6,
  heartbeat: 7,
  heartbeatReply: 8,
  /** Announces a snapshot to a follower whose next entries have been trimmed. The data uses a separate channel. */
  snapshot: 9,
  snapshotReply: 10,
  timeoutNow: 11,
  readIndex: 12,
  readIndexReply: 13,
  /** Asks a follower to verify that its log still has what it acknowledged in this term. */
  ackCheck: 14,
  /** The reply to a failed `ackCheck`: the data directory was rolled back. */
  lost: 15,
} as const

interface MessageBase {
  readonly term: Term
}

export interface VoteRequest extends MessageBase {
  readonly kind: typeof MESSAGE.preVote | typeof MESSAGE.vote
  readonly lastIndex: LogIndex
  readonly lastTerm: Term
  /** Set for a leadership transfer. Voters then consider the request even if they are in contact with a leader. */
  readonly transfer: boolean
}
export interface VoteReply extends MessageBase {
  readonly kind: typeof MESSAGE.preVoteReply | typeof MESSAGE.voteReply
  readonly granted: boolean
  /**
   * The voter's commit index. A candidate that has this entry, with `commitTerm`, commits it too. This is needed for
   * liveness: removed voters that know the change is committed no longer campaign, and the remaining voters may be
   * unable to win until they learn it.
   */
  readonly commit: LogIndex
  readonly commitTerm: Term
}
export interface Append<E extends LogEntry> extends MessageBase {
  readonly kind: typeof MESSAGE.append
  readonly previousIndex: LogIndex
  readonly previousTerm: Term
  readonly commit: LogIndex
  readonly entries: readonly E[]
}
export interface AppendReply extends MessageBase {
  readonly kind: typeof MESSAGE.appendReply
  readonly accepted: boolean
  /** If accepted, the log matches and is synced up to this index. If rejected, the append's `previousIndex`. */
  readonly index: LogIndex
  /** If rejected, the highest index at which the logs may match. `hintTerm` is the follower's term at that index. */
  readonly hintIndex: LogIndex
  readonly hintTerm: Term
}
export interface Heartbeat extends MessageBase {
  readonly kind: typeof MESSAGE.heartbeat
  /** Never above the follower's match index. */
  readonly commit: LogIndex
  /** The read round to confirm, or 0 for none. The reply echoes it. */
  readonly round: number
}
export interface HeartbeatReply extends MessageBase {
  readonly kind: typeof MESSAGE.heartbeatReply
  readonly round: number
}
export interface SnapshotOffer extends MessageBase {
  readonly kind: typeof MESSAGE.snapshot
  readonly index: LogIndex
  readonly lastTerm: Term
}
export interface SnapshotReply extends MessageBase {
  readonly kind: typeof MESSAGE.snapshotReply
  readonly installed: boolean
  /** The follower's commit index afterward. */
  readonly index: LogIndex
}
export interface TimeoutNow extends MessageBase {
  readonly kind: typeof MESSAGE.timeoutNow
}
export interface ReadIndex extends MessageBase {
  readonly kind: typeof MESSAGE.readIndex
  /** The read's id, chosen by the sender. */
  readonly read: number
}
export interface ReadIndexReply extends MessageBase {
  readonly kind: typeof MESSAGE.readIndexReply
  readonly read: number
  /** The read index, or 0 if the read was rejected (by a non-leader, or a full queue) and should be retried. */
  readonly index: LogIndex
}

export interface AckCheck extends MessageBase {
  readonly kind: typeof MESSAGE.ackCheck
  /** An index that the follower has acknowledged in this term. */
  readonly index: LogIndex
  /** The term of that entry, or 0 if the leader has trimmed it, which implies that it is committed. */
  readonly entryTerm: Term
}
export interface Lost extends MessageBase {
  readonly kind: typeof MESSAGE.lost
  /** The index in the `AckCheck`. */
  readonly index: LogIndex
}

export type Message<E extends LogEntry> =
  | VoteRequest
  | VoteReply
  | Append<E>
  | AppendReply
  | Heartbeat
  | HeartbeatReply
  | SnapshotOffer
  | SnapshotReply
  | TimeoutNow
  | ReadIndex
  | ReadIndexReply
  | AckCheck
  | Lost

export interface Envelope<E extends LogEntry> {
  readonly to: PeerId
  readonly message: Message<E>
}

/**
 * State to persist together. One write is in flight at a time, while the next accumulates. `replies` (granted votes,
 * vote requests and acknowledgments) must be sent only after the write is durable.
 */
export interface Write<E extends LogEntry> {
  /** Null if unchanged. */
  readonly hardState: HardState | null
  /** In order. The first may replace a suffix of the log. */
  readonly entries: readonly E[]
  readonly replies: readonly Envelope<E>[]
}

/**
 * A request to read entries that are not in memory. The driver must complete each one, by calling either `fetched` with
 * a non-empty prefix of the range, or `fetchFailed`.
 */
export interface Fetch {
  /** The follower that needs the entries, or this member's own id if they are for `takeCommitted`. */
  readonly to: PeerId
  readonly from: LogIndex
  /** Inclusive. */
  readonly through: LogIndex
  readonly bytesMax: number
}

/** The result of a ReadIndex request. */
export interface ReadState {
  readonly read: number
  /** The read may be served once this index is applied. 0 if it was rejected and should be retried. */
  readonly index: LogIndex
}

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader'

/** An acknowledged entry that is missing from the data directory. */
export interface DataLoss {
  /** The leader that received the acknowledgment, in `term`. */
  readonly leader: PeerId
  readonly term: Term
  readonly index: LogIndex
}

export interface RaftStatus {
  readonly id: PeerId
  readonly role: Role
  readonly term: Term
  readonly leader: PeerId | null
  readonly commit: LogIndex
  /** The first retained entry, or `lastIndex + 1` if the log is empty. */
  readonly firstIndex: LogIndex
  readonly lastIndex: LogIndex
  readonly configuration: Configuration
  /**
   * Null unless the data directory was rolled back. Once it is set, this member does not vote, acknowledge or campaign.
   * It only reports the loss in reply to an `AckCheck`, and the process must exit.
   */
  readonly lost: DataLoss | null
  /** The progress of every other member. Empty unless this member is the leader. */
  readonly progress: readonly PeerProgress[]
}

export interface PeerProgress {
  readonly peer: PeerId
  /** `lost`: the peer reported that it has lost acknowledged writes, and counts toward no quorum. */
  readonly state: 'probe' | 'replicate' | 'snapshot' | 'lost'
  readonly match: LogIndex
  readonly next: LogIndex
  readonly active: boolean
  /** Ticks since its last reply. Infinite if there has been none since its link closed. */
  readonly silentTicks: number
  /**
   * The peer has synced everything that was committed an election timeout ago, so a commit that needs it would not wait
   * long. Lag is measured in time because an entry count reflects neither entry size nor link speed.
   */
  readonly caughtUp: boolean
}

/** The initial state of the core, as recovered from disk. */
export interface RaftStart {
  readonly id: PeerId
  readonly hardState: HardState
  /** As of `applied`. */
  readonly configuration: Configuration
  /** The first entry on disk, or `lastIndex + 1` if the log is empty. */
  readonly firstIndex: LogIndex
  readonly lastIndex: LogIndex
  /** The first index of each term within [firstIndex - 1, lastIndex], in order. Index 0 has term 0. */
  readonly terms: readonly { readonly term: Term; readonly from: LogIndex }[]
  /** Applied, hence committed. At least firstIndex - 1. */
  readonly applied: LogIndex
  /** At least `applied`. 1 in a newly bootstrapped directory, whose first entry is committed by definition. */
  readonly commit: LogIndex
  /**
   * The configuration entries in (applied, lastIndex], in order. A second one proves that the first is committed.
   * Without that inference, a restarted member could campaign among voters that were replaced long ago.
   */
  readonly reconfigurations: readonly LogIndex[]
  /** Uniform in [0, 1). Randomizes election timeouts. */
  readonly random: () => number
}

/** The Raft core. Its inputs never throw because of a peer's message, only if the driver violates this contract. */
export interface RaftCore<E extends LogEntry> {
  /** A live view. Copy any value that must survive the next input. */
  readonly status: RaftStatus
  /** Leader only: a quorum has replied within an election timeout. Cluster time may advance only while this holds. */
  readonly quorumFresh: boolean
  /** The next tick has nothing to do, so the driver may deliver it together with the following one. */
  readonly idle: boolean
  /** Leader only: how many more bytes may be proposed before some commit. Negative if the limit was exceeded. */
  readonly proposalBytesLeft: number
  /**
   * Leader only: if true, a new commit index is not sent on its own, but with the next entries, heartbeat or read
   * reply. This saves messages when more entries follow soon. Initially false.
   */
  defersCommitUpdates: boolean
  /** Leader only: whether a configuration entry may be proposed now. If not, `propose` throws on one. */
  readonly mayReconfigure: boolean

  // Inputs.
  tick(): void
  step(from: PeerId, message: Message<E>): void
  /**
   * The link to a peer closed, so the peer counts as inactive immediately. If it was the leader, this follower
   * campaigns within a few ticks. Links are assumed to be up until this is called.
   */
  linkDown(peer: PeerId): void
  linkUp(peer: PeerId): void
  /** Appends entries that continue the log in the current term. Throws if this member is not the leader. */
  propose(entries: readonly E[]): void
  /**
   * Requests a read index, which `takeReads` later returns. Read ids must increase, and must differ from those of this
   * member's earlier processes, or a delayed reply to one of those would be accepted.
   */
  readIndex(read: number): void
  /** The write from `takeWrite` is durable. */
  written(): void
  fetched(to: PeerId, entries: readonly E[]): void
  /** The entries of a fetch are unavailable, so the follower needs a snapshot. */
  fetchFailed(to: PeerId): void
  /** Entries up to `index` have been applied. Call `reconfigured` first for any configuration among them. */
  applied(index: LogIndex): void
  reconfigured(configuration: Configuration): void
  /** The log was trimmed on disk: entries below `first` are gone. */
  trimmed(first: LogIndex): void
  /** Call before installing a snapshot. False if it would add nothing, or would discard matching entries. */
  needsSnapshot(index: LogIndex, term: Term): boolean
  /**
   * A snapshot is installed and durable, and replaces the whole log. Between `needsSnapshot` and this call, no write
   * may be in flight and `takeCommitted` must not be called. Messages may still be delivered.
   */
  restored(index: LogIndex, term: Term, configuration: Configuration): void
  /** Sending a snapshot to this follower failed. The core retries later. */
  snapshotFailed(to: PeerId): void
  /** Whether this leader has started a transfer, and neither stepped down nor aborted it. */
  readonly transferring: boolean
  /** Starts a leadership transfer. False unless `to` is a connected, replicating voter, or if another has started. */
  transferLeadership(to: PeerId): boolean
  /** Campaigns immediately. For a single voter, and for tests. */
  campaign(): void

  // Outputs. Each item is returned only once.
  /**
   * Messages to send immediately. They include the leader's appends, which are sent in parallel with its own sync.
   * Peers that get the same append get the same object, so it needs to be encoded only once.
   */
  takeMessages(): readonly Envelope<E>[]
  /** Null if there is nothing to write, or a write is in flight. */
  takeWrite(): Write<E> | null
  /** The next entries that are committed and synced locally, in order. */
  takeCommitted(bytesMax: number): readonly E[]
  takeReads(): readonly ReadState[]
  takeFetches(): readonly Fetch[]
  /** Followers that need a snapshot. The outcome arrives as a `snapshotReply` message or a `snapshotFailed` call. */
  takeSnapshots(): readonly PeerId[]
}
