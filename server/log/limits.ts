/** Limits and paces of what drives consensus, and the relations between them, asserted at import. */
import { RAFT_LIMITS } from '../raft/index.js'

const TICK_MS = 30

export const LOG_LIMITS = {
  tickMs: TICK_MS,
  /** Nobody stands for election after a shorter silence, */
  electionMsMin: RAFT_LIMITS.electionTicksMin * TICK_MS,
  /** and everybody after this. */
  electionMsMax: RAFT_LIMITS.electionTicksMax * TICK_MS,
  /** What waits for a disk or a peer counts no more than this between two ticks: waking up is no silence. */
  gainMsMax: 2 * TICK_MS,

  // entries
  /** Applied in one turn of the loop. */
  applyBytes: 65_536,
  /** With so many more to apply a member is one that catches up: it rests after such a share, for as long as that took */
  behindEntries: 64,
  /** and no longer than this. */
  breathMsMax: 50,
  /** A write of no more commands is applied before the next one starts. */
  promptCommands: 8,
  /** So long a follower's news of a commit waits for entries that carry it. */
  noticeMs: 2,

  // reads
  readAgainMs: 90,
  readMsMax: 1_500,

  // snapshots
  /** Chunks on their way to one member. */
  snapshotWindow: 16,
  /** After a chunk its receiver rests so many times as long as it took, */
  snapshotRest: 2,
  /** but no longer than this. */
  snapshotRestMsMax: 100,
  /** A transfer of which nothing was acknowledged for so long is given up. */
  snapshotStallMsMax: 30_000,
  /** So long a receiver may verify and load what it has; then its word is taken for lost. */
  snapshotInstallMsMax: 600_000,

  // the end of an office
  /** So long a leader that ends waits for another one to have taken over. */
  handoverMsMax: 1_000,
  /** A damaged leader that keeps running offers leadership to the same voter at most this often. */
  damagedHandoverAgainMs: 600_000,
  /** Whose directory came back older than it was stays this long, so that its leader learns of it. */
  farewellMs: 1_000,
} as const

/** Throws RangeError where limits disagree. */
export function assertLogLimits(l: { readonly [K in keyof typeof LOG_LIMITS]: number }): void {
  const relations: [boolean, string][] = [
    [l.gainMsMax === 2 * l.tickMs, 'a gain is bounded by two ticks'],
    [l.breathMsMax < l.electionMsMax / 4, 'who rests is no silent leader, and soon a ready one'],
    [l.electionMsMax < l.readMsMax, 'a read outlives an election'],
    [l.readMsMax + 2 * l.tickMs < 2_000, 'a read that nobody can serve keeps nobody for two seconds'],
    [l.snapshotRestMsMax < l.snapshotStallMsMax / 100, 'who rests does not seem to stand still'],
    [l.snapshotStallMsMax <= l.snapshotInstallMsMax, 'loading all of it takes longer than taking a piece'],
  ]
  for (const [holds, claim] of relations) if (!holds) throw new RangeError(`limits of the log disagree: ${claim}`)
}

assertLogLimits(LOG_LIMITS)
