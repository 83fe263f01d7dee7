/** The timeouts and size limits of the etcd engine. Timeouts that span requests to etcd grow with its latency. */
import { ELECTION_TIMEOUT_MS, LOG_LIMITS, timeoutScaleOf } from '../index.js'

const KIB = 1_024
const MIB = 1_048_576

export const ETCD_LIMITS = {
  // Requests
  /**
   * `--etcd-timeout`: etcd counts as slow until a request has waited this long, and then as down. At the start of a
   * slowdown, a request may go to a new connection, and so take two round trips.
   */
  timeoutMs: 5_000,
  /** A lower latency extends no timeout. */
  slowMs: 100,
  /** How long a measured latency counts, in addition to twice its own length. */
  latencyMemoryMs: 2_000,
  /** An unanswered request is sent again at this interval, which doubles once etcd counts as down. */
  resendMs: 300,
  resendMsMax: 2_400,
  /** The first pause after a failed request. It doubles up to `retryMsMax`. */
  retryMsMin: 20,
  retryMsMax: 500,
  /** etcd's default limit for a request is 1.5 MiB. */
  requestBytesMax: MIB - 4 * KIB,
  /** Log records in one read. etcd limits a read only by count, so the sizes in one page set the next one's count. */
  pageRecords: 64,
  pageBytes: 2 * MIB,
  /** The count grows by this factor if the size of the remaining log is known, which saves round trips. */
  knownPageFactor: 32,
  /** Snapshot chunks in one read. */
  pageChunks: 8,
  /** A member stops reading while it has this much left to apply. */
  backlogBytesMax: 16 * MIB,

  // Polling
  /** How often the leader reads the control keys. It answers a challenge to its leadership or its name that soon. */
  leaderPollMs: 150,
  /** A follower reads the log itself if its watch has been silent for this long. */
  watchSilenceMs: 600,
  /** The same, if entries are known to exist that the watch has not delivered. */
  watchLagMs: 90,

  // Failure detection
  heartbeatMs: 45,
  /** How often a follower repeats its status to its peers. */
  statusMs: 240,
  /** A peer whose status is older counts as unreachable. */
  statusAgeMsMax: 600,
  leaderSilenceMs: 300,
  /** Cluster time stops if etcd has not answered, or not committed an append, for this long. */
  etcdSilenceMs: 600,
  /** How long a live leader has to answer a challenge. */
  leaderChallengeMs: 450,
  /** The pause between challenges while the leader keeps answering. */
  leaderChallengeIntervalMs: 1_000,
  /** How long the others leave the takeover to the designated successor. */
  successorMs: 400,

  // Members
  /** How long a running member has to reject a challenge on its name. */
  challengeMs: 600,
  /** How long a stopping member waits for etcd to mark its registration. */
  closeMsMax: 500,
  /** A member that the leader has not heard from for this long is unregistered. */
  unregisterAfterMs: 300_000,

  // Snapshots
  /** A snapshot is written once the log has grown by this much, or by the size of the last snapshot if that is more. */
  snapshotLogBytes: 8 * MIB,
  /** Records and commands count as this much more than their size, because it is their number that slows a replay. */
  recordOverheadBytes: 512,
  commandOverheadBytes: 64,
  /** The newest history events that a snapshot in etcd includes. */
  snapshotEvents: 10_000,
  snapshotRetryMs: 5_000,

  // Space
  /** etcd's default quota. */
  quotaBytes: 2_048 * MIB,
  spacePollMs: 1_000,
  /** An older reading of the size counts as unknown. */
  sizeAgeMsMax: 5_000,
  /** How often a member tries a new connection to every endpoint. */
  endpointCheckMs: 10_000,
  /** From this share of the quota, takes from allowances are rejected, so that they cannot crowd out leases. */
  usageShare: 0.5,
  /** From this share of the quota, writes that need space are rejected. */
  lowShare: 0.7,
  /** From this share of the quota, nothing is written except the probe. */
  fullShare: 0.9,
  /** While space is low, how often a member writes an empty key, so that etcd updates its size. */
  probeMs: 5_000,
  compactMs: 5_000,
  /** Fewer new revisions than this are not worth a compaction, unless space is low. */
  compactRevisionsMin: 100,
  compactionPollMs: 10_000,
  /** A compaction is overdue after this long, or once etcd has grown by this share of its quota. */
  uncompactedMsMax: 3 * 3_600_000,
  uncompactedShareMax: 0.25,
  /** It is never overdue with fewer revisions than this. etcd's own compaction may keep as many. */
  uncompactedRevisionsMin: 1_000,

  /** How long a halting member tries to record the halt in etcd. */
  haltMsMax: 2_000,
} as const

export type EtcdLimits = { readonly [K in keyof typeof ETCD_LIMITS]: number }

/** The limits that follow from `--election-timeout`. Heartbeats and polls do not, so members may differ. */
export function electionLimits(electionTimeoutMs: number = ETCD_LIMITS.leaderSilenceMs): Partial<EtcdLimits> {
  const scale = timeoutScaleOf(electionTimeoutMs)
  return {
    // A report is dated to the tick before it. No leader may be replaced sooner than `PauseGuard` assumes.
    leaderSilenceMs: Math.max(electionTimeoutMs, ELECTION_TIMEOUT_MS.min + LOG_LIMITS.tickElapsedMsMax),
    statusAgeMsMax: scale * ETCD_LIMITS.statusAgeMsMax,
    etcdSilenceMs: scale * ETCD_LIMITS.etcdSilenceMs,
    leaderChallengeMs: scale * ETCD_LIMITS.leaderChallengeMs,
    successorMs: scale * ETCD_LIMITS.successorMs,
  }
}
