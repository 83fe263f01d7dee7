/** The timeouts and size limits of the Raft driver. Their consistency is checked on import. */
import { assertRules } from '@leasehold/protocol'
import { RAFT_LIMITS } from './raft/core/index.js'

const TICK_MS = 30

export const LOG_LIMITS = {
  tickMs: TICK_MS,
  /** The minimum election timeout, by default. See election-timeout.ts. */
  electionMsMin: RAFT_LIMITS.electionTicksMin * TICK_MS,
  /** The maximum election timeout, by default. */
  electionMsMax: RAFT_LIMITS.electionTicksMax * TICK_MS,
  /** The most that one tick adds to a disk or peer timeout, so that a pause of this process does not trigger it. */
  tickElapsedMsMax: 2 * TICK_MS,

  // Entries.
  /** Bytes of entries applied in one time slice. */
  applyBytes: 65_536,
  /** A follower with this many entries or more left to apply sleeps after each slice, for as long as it took. */
  catchUpEntries: 64,
  /** The longest sleep between two slices. */
  catchUpPauseMsMax: 50,
  /** A write with at most this many commands is applied before the next write starts. */
  smallWriteCommands: 8,
  /** How long a new commit index waits for an append to carry it. */
  commitUpdateDelayMs: 2,

  // Reads.
  readRetryMs: 90,
  readMsMax: 1_500,

  // Snapshots.
  /** Unacknowledged chunks in flight to one member. */
  snapshotWindow: 16,
  /** After each chunk, the receiver sleeps for this multiple of the time that the chunk took. */
  snapshotPauseFactor: 2,
  /** The longest sleep between two chunks. */
  snapshotPauseMsMax: 100,
  /** A transfer that makes no progress for this long is aborted. */
  snapshotStallMsMax: 30_000,
  /** How long the sender waits for the receiver to verify and install a complete snapshot. */
  snapshotInstallMsMax: 600_000,

  // Stepping down.
  /** How long a leader that is about to exit waits for a successor. */
  transferMsMax: 1_000,
  /** A corrupt leader that keeps running offers leadership to the same voter at most this often. */
  corruptTransferRetryMs: 600_000,
  /** How long a member with a rolled-back directory keeps running, so that the leader learns of the loss. */
  rollbackExitDelayMs: 1_000,
} as const

const l = LOG_LIMITS
assertRules('log', [
  [l.tickElapsedMsMax === 2 * l.tickMs, 'one tick must count for at most two'],
  [l.catchUpPauseMsMax < l.electionMsMax / 4, 'a catch-up pause must be much shorter than an election'],
  [l.electionMsMax < l.readMsMax, 'a read must outlast an election'],
  [l.readMsMax + 2 * l.tickMs < 2_000, 'a read must time out within 2 s'],
  [l.snapshotPauseMsMax < l.snapshotStallMsMax / 100, 'a pause between chunks must not look like a stall'],
  [l.snapshotStallMsMax <= l.snapshotInstallMsMax, 'an installation must get at least as long as a chunk'],
])
