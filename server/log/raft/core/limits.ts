/**
 * The timeouts and size limits of the Raft core, in one object so that tests can shrink them. Members may use different
 * values: no replicated state depends on them.
 */
import { assertRules } from '@leasehold/protocol'
export interface RaftLimits {
  /** The heartbeat interval. */
  readonly heartbeatTicks: number
  /** The minimum election timeout. Also the CheckQuorum period, and how long contact with a leader blocks votes. */
  readonly electionTicksMin: number
  /** The maximum election timeout. A new timeout is chosen from [min, max] on every reset. */
  readonly electionTicksMax: number
  /** After the link to the leader closes, the timeout is chosen from [1, this]. Doubles with each lost election. */
  readonly fastElectionTicksMax: number
  /** The size of the entries in one append. A single larger entry is still sent. */
  readonly appendBytesMax: number
  readonly appendEntriesMax: number
  /** Unacknowledged bytes in flight to one follower. */
  readonly windowBytesMax: number
  readonly windowMessagesMax: number
  /** Uncommitted bytes at which a leader stops accepting proposals. */
  readonly uncommittedBytesMax: number
  /** Bytes of entries kept in memory. An entry is never evicted before it is both durable and committed. */
  readonly tailBytesMax: number
  readonly tailEntriesMax: number
  /** Reads queued for the leader's next round, or forwarded by a follower and not yet answered. */
  readonly readsMax: number
  /** The largest valid term or index. A message with a larger one is malformed. */
  readonly numberMax: number
}

const KIB = 1024
const MIB = 1024 * KIB

export const RAFT_LIMITS: RaftLimits = {
  heartbeatTicks: 2,
  electionTicksMin: 10,
  electionTicksMax: 20,
  fastElectionTicksMax: 3,
  appendBytesMax: 512 * KIB,
  appendEntriesMax: 1_024,
  windowBytesMax: 4 * MIB,
  windowMessagesMax: 64,
  uncommittedBytesMax: 16 * MIB,
  tailBytesMax: 32 * MIB,
  tailEntriesMax: 16_384,
  readsMax: 4_096,
  numberMax: 2 ** 48,
}

/** Throws RangeError if the limits are inconsistent. */
export function assertRaftLimits(l: RaftLimits): void {
  assertRules('Raft', [
    [l.heartbeatTicks >= 1, 'the heartbeat interval must be at least one tick'],
    [2 * l.heartbeatTicks < l.electionTicksMin, 'one lost heartbeat must not start an election'],
    [l.electionTicksMin < l.electionTicksMax, 'election timeouts must vary'],
    [l.fastElectionTicksMax >= 1 && l.fastElectionTicksMax < l.electionTicksMin, 'the fast timeout must be shorter'],
    [l.appendEntriesMax >= 1 && l.appendBytesMax >= 1, 'an append must hold at least one entry'],
    [l.windowMessagesMax >= 1 && l.appendBytesMax <= l.windowBytesMax, 'a full append must fit in the window'],
    [l.uncommittedBytesMax >= l.appendBytesMax, 'a full append must fit in the uncommitted limit'],
    [2 * l.uncommittedBytesMax <= l.tailBytesMax, 'followers that keep up must be served from memory'],
    [l.appendEntriesMax <= l.tailEntriesMax, 'a full append must fit in memory'],
    [l.readsMax >= 1, 'at least one read must be allowed'],
    [l.numberMax < Number.MAX_SAFE_INTEGER, 'terms and indexes must be safe integers'],
  ])
}
