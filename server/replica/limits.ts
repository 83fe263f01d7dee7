/** Limits and paces that only the replica needs, and the relations between them, asserted at import. */
import { LIMITS } from '@leasehold/protocol'
import { LOG_LIMITS } from '../log/index.js'

const MIB = 1_048_576
const DAY_MS = 86_400_000

export const REPLICA_LIMITS = {
  // time
  /** A stall of the leader counts as cluster time up to here: the shortest election. */
  stallMsMax: 300,
  /** The disk does not answer for so long: whoever waits for it is told, and whoever comes is refused at once. */
  stuckMsMax: 1_500,
  hangMsMax: 30_000,

  // batches
  /** Applying so many holds the loop for some 20 ms; more would not be faster. */
  batchCommandsMax: 2_048,
  /** On a slow processor a batch takes no more than is applied in this time, since renewals and probes wait for two or three of them; */
  batchApplyMs: 12,
  /** but so many in any case. */
  batchCommandsMin: 384,
  /** This part of each batch is kept for renewals. */
  renewalsShare: 0.125,
  batchBytesMax: 2 * MIB,
  /** Gathered batches, the one that grows included. */
  batchesMax: 32,
  /** Of the members' own commands (waiters lost, trims) in one entry. */
  internalPerEntryMax: 1_024,
  /** A refused command is told to come back between once and twice this. */
  retryAfterMs: 50,

  /** Records of requests and marks of sessions, of all principals. */
  rememberedMax: 1_000_000,

  // the way to the leader
  /** Batches on their way at a time: enough to keep the leader's next close busy, few enough for large ones. */
  forwardedMax: 3,
  /** Of other members, that wait for the leader's next close. */
  inboundMax: 256,
  inboundBytesMax: 16 * MIB,
  // draws of tokens
  /** A leader waits so long for those who drew within `drawLatelyMs`, so that all are judged together. */
  drawGatherMs: 10,
  drawLatelyMs: 1_000,
  /** It does not wait with reports and queued takes of a bucket that fills faster than this. */
  drawUrgentFillMs: 500,
  /** Of so many quotas something is kept for those who are away. */
  reservedMax: 256,
  /** A draw of which nothing came is sent again after this. */
  drawAgainMs: 250,
  /** Of what the quotas of one member tell those of another. */
  toldBytesMax: 131_072,

  /** A process asks for its run again after this. */
  admitAgainMs: 500,
  /** Without a leader for so long, commands are refused at once. */
  leaderlessMsMax: 1_200,

  /** Who asked for a change of the members hears after this that it goes on. */
  changeMsMax: 10_000,

  // who will only stand in a queue
  /** So long he waits for others to be written with; */
  patienceMs: 2,
  /** and no longer where there are more of them: then they are company enough. */
  patientCommands: 16,

  // who has just been answered
  /** So many at least, who may ask again at once, are waited for, */
  returningCommands: 9,
  /** until this share of them is there, */
  returningShare: 0.75,
  /** or for so long after their answer. */
  returningMs: 1,

  // what is written down
  checkpointMs: 100,
  /** A member that is behind has few, long entries, and a short lease outlives 100 ms. Rows wait for so many entries then, up to so many times as long. */
  checkpointEntries: 32,
  checkpointStretch: 10,
  /** Rows of up to 1 KiB: this also keeps a checkpoint within 8 MiB. */
  checkpointRows: 8_192,
  /** From so many changed rows that are on disk already, and from so many per command and per changed row, waiting saves nothing. */
  spreadRows: 512,
  spreadShare: 0.75,
  idleFlushMs: 60,
  tailEntries: 8_192,
  tailBytes: 16 * MIB,

  // the audit
  auditAgeMs: 7 * DAY_MS,
  auditBytes: 1_024 * MIB,
  auditTrimEventsMax: 65_536,
  auditCheckMs: 1_000,

  // the feed
  subscribersMax: 10_000,

  gaugeMs: 1_000,
  /** A sync that lasts so long is felt. */
  slowSyncMs: 50,
  /** Of the last seconds, a leader has waited for so much longer for its disk alone than for any other: it hands over. */
  slowDiskMs: 400,
  /** A leader whose disk is low, or slow, tries again after this to hand over: nothing is taken while it tries. */
  handoverAgainMs: 10_000,
  /** Of a shutdown: what has no answer by then gets none. */
  drainMsMax: 3_000,
  closeMsMax: 4_000,
} as const

/** Throws RangeError where limits disagree. */
export function assertReplicaLimits(l: { readonly [K in keyof typeof REPLICA_LIMITS]: number }): void {
  const { tickMs, electionMsMin, electionMsMax, handoverMsMax, readMsMax, promptCommands } = LOG_LIMITS
  const relations: [boolean, string][] = [
    [l.stallMsMax === electionMsMin, 'a stall that ends before anybody may stand for election counts in full'],
    [l.idleFlushMs + tickMs <= l.checkpointMs, 'idle rows are flushed as soon as busy ones'],
    [tickMs < LIMITS.beatMs, 'ticks are finer than beats'],
    [electionMsMax < l.hangMsMax, 'a hung disk is unready before it is fatal'],
    [electionMsMax < l.leaderlessMsMax, 'an election is no reason to refuse'],
    [2 * electionMsMax < l.stuckMsMax, 'a leader that is stuck has lost its office'],
    [Math.max(readMsMax, l.stuckMsMax) + 2 * tickMs < 2_000, 'a disk that hangs keeps nobody for two seconds'],
    [promptCommands < l.returningCommands, 'a few are answered at once, and waited for by nobody'],
    [l.drawGatherMs < l.drawAgainMs, 'a draw is not sent again before it was judged'],
    [l.drawAgainMs < l.drawLatelyMs, 'who draws without end is expected'],
    [l.inboundBytesMax >= 2 * l.forwardedMax * l.batchBytesMax, 'two members may send as much as they may'],
    [l.rememberedMax >= 10 * LIMITS.recordsPerPrincipalMax, 'a few principals do not take the room of all'],
    [l.slowSyncMs > tickMs, 'a sync that is felt is seen by a tick'],
    [electionMsMax < l.handoverAgainMs / 10, 'who tries to hand over serves most of the time all the same'],
    [handoverMsMax < l.drainMsMax, 'who hands over still has time to finish what it accepted'],
    [l.drainMsMax < l.closeMsMax, 'what could not be drained is written down in time'],
    [l.batchBytesMax >= 2 * LIMITS.frameBytesMax, 'a frame of commands fits a batch'],
    [l.batchCommandsMax * (1 - l.renewalsShare) >= LIMITS.frameRequestsMax, 'the requests of a frame fit a batch'],
  ]
  for (const [holds, claim] of relations) if (!holds) throw new RangeError(`replica limits disagree: ${claim}`)
}

assertReplicaLimits(REPLICA_LIMITS)
