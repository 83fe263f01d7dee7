/** Limits and intervals of a member's quota service. The relations between them are asserted at import. */
import { LIMITS } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '../replica/index.js'

export const QUOTA_LIMITS = {
  /** Maximum number of quotas for which a member has an account. */
  accountsMax: LIMITS.quotasMax,
  /** Maximum number of requests that wait for tokens. */
  waitingMax: 20_000,
  /** Maximum number of client allotments per session. */
  tabsPerSessionMax: 1_024,
  /** Maximum number of client allotments per member. */
  tabsMax: 100_000,
  /** Maximum number of claims in one draw. Further claims wait for the next draw. */
  claimsPerDrawMax: 4_096,

  // Draws

  /** Batching delay of a draw, and of a per-key request to the leader. */
  drawGatherMs: 2,
  /** Interval of the housekeeping timer, which runs only while there is quota activity. */
  tickMs: 20,
  /** Lower bound of an account's cycle, the interval between its draws. Small buckets need short cycles to refill. */
  cycleMsMin: 20,
  /** Upper bound of an account's cycle. While tokens are being spent, they are reported at least this often. */
  cycleMsMax: 100,
  /** A busy quota prefetches its expected demand for this long. */
  aheadMs: 200,
  /** A prefetch is capped at the larger of the refill during `prefetchMs` and the remaining tokens divided by this. */
  spareParts: 16,
  /** Weight of the latest sample in the moving average of demand. */
  demandShare: 0.3,
  /** Free tokens are returned after their account has been unused for this long. */
  idleMs: 1_000,
  /** An account with nothing outstanding is dropped this long after its last request. */
  forgetMs: 10_000,
  /** If the member's allotment expires sooner than this, a client waits for a draw to extend it. */
  passOnMsMin: 1_000,
  /** A draw or a request to the leader that has no response after this long means that the cluster is unavailable. */
  unavailableMs: 1_500,
  /** Random fraction added to `retryAfterMs`, so that clients rejected together do not retry together. */
  jitterShare: 0.02,
  /** Upper bound of that jitter, in milliseconds. */
  jitterMsMax: 1_000,

  // Queued takes

  /** Maximum time for which a queued client's request is held. */
  holdMs: 200,
  /** A queued client polls at least this often. It loses its place if it is late by the same amount again. */
  pollMsMax: 1_000,
  /** Interval at which the leader is reminded of a queue's oldest waiters. */
  announceMs: 500,
  /** Maximum number of waiters per queue whose age is reported to the leader. */
  announcedMax: 16,

  // Per-key quotas

  /** Default maximum number of buckets. Each uses about 40 bytes. */
  keyBucketsMax: 1_000_000,
  /** Maximum number of key accounts on a member. */
  keyAccountsMax: 24_576,
  /** Maximum number of keys or adjustments in one message to the leader. */
  keyAsksMax: 512,
  /** Maximum bytes of quota names and keys in one message. */
  keyBytesMax: 98_304,
  /** A message to the leader is resent if it has no response after this long. */
  keyAgainMs: 250,
  /** A cached rejection is trusted for at most this long, because the key may have been refunded or reset. */
  keyBelievedMs: 1_000,
  /** Maximum number of adjustments that wait for the leader. */
  keyChangesMax: 4_096,
  /** How long an executed adjustment is remembered for deduplication. */
  keySettledMs: 600_000,
  /** Maximum number of remembered adjustments. Each uses about 40 bytes. */
  keySettledMax: 262_144,
  /** Minimum time before the leader is asked again for an exhausted key. Small buckets use less. */
  keyPauseMs: 50,
  /** Tokens granted for a key are returned if they are still unused after this long. */
  keyHeldMs: 500,
  /** A key account is dropped this long after its last request. */
  keyIdleMs: 3_000,
  /** Maximum bytes of bucket rows or adjustment IDs in one replication message. */
  keyRowsBytes: 98_304,
  /** Approximate maximum number of buckets replicated per tick. */
  keyRowsPerTurn: 50_000,
  /** A bucket that will be full again sooner than this is not replicated. */
  keySoonMs: 1_000,
  /** A bucket that will be full again sooner than this is not written to disk. */
  keySlowMs: 60_000,
  /** Interval between writes of changed buckets. */
  keyKeptMs: 10_000,
  /** How long a new leader waits for a silent member, and how long a copy counts as current without an update. */
  keySilentMs: 3_000,
  /** Interval at which buckets are replicated and top-key summaries are exchanged. */
  exchangeMs: 1_000,
  /** Another member's top-key summary is ignored once it is this old. */
  exchangedMs: 5_000,
  /** The periodic sync stops after this long without a per-key request, if no buckets remain. */
  exchangeIdleMs: 120_000,
  /** Number of counters in the top-keys sketch. */
  topKeyCounters: 8_192,
  /** Half-life of a request's weight in the top-keys sketch. */
  topKeyHalfLifeMs: 30_000,
  /** Maximum number of keys in the summary sent to other members. */
  topKeysSentMax: 1_024,
} as const

/** Throws a RangeError if the limits are inconsistent. */
export function assertQuotaLimits(l: { readonly [K in keyof typeof QUOTA_LIMITS]: number }): void {
  const relations: [boolean, string][] = [
    [
      2 * LIMITS.drawQuotasMax + l.claimsPerDrawMax + LIMITS.drawQuotasMax <= LIMITS.drawRowsMax,
      'a full draw is within the row limit',
    ],
    [l.cycleMsMin <= l.cycleMsMax, 'the minimum cycle does not exceed the maximum'],
    [l.tickMs <= l.cycleMsMin, 'there is a tick in every cycle'],
    [l.cycleMsMax < l.aheadMs, 'a prefetch lasts until the next draw'],
    [l.aheadMs < l.idleMs, 'a prefetch is used before it counts as idle'],
    [l.passOnMsMin < LIMITS.quotaGrantMs, 'a new allotment can be granted to clients'],
    [l.idleMs + l.unavailableMs < LIMITS.quotaGrantMs, 'idle tokens are returned before they expire'],
    [l.announceMs < REPLICA_LIMITS.drawLatelyMs, 'the leader does not forget a waiter'],
    [l.tabsPerSessionMax <= l.tabsMax, 'the session limit is within the member limit'],
    [l.waitingMax < l.keyAccountsMax, 'some key account can always be evicted'],
    [l.keyRowsBytes + 1_024 < REPLICA_LIMITS.toldBytesMax, 'a chunk of bucket rows fits a message'],
    [l.keyBytesMax + 32 * l.keyAsksMax < REPLICA_LIMITS.toldBytesMax, 'a full request fits a message'],
    [l.unavailableMs < l.keySettledMs, 'a resent adjustment is deduplicated'],
    [l.keyPauseMs <= l.keyBelievedMs, 'a cached rejection outlasts the backoff'],
    [l.exchangeMs < l.exchangedMs, 'a summary is valid until the next one arrives'],
    [2 * l.exchangeMs < l.keySilentMs, 'one late tick does not time a member out'],
    [l.keyAgainMs < l.unavailableMs, 'a request is resent before it times out'],
  ]
  for (const [holds, claim] of relations) if (!holds) throw new RangeError(`quota limits disagree: ${claim}`)
}

assertQuotaLimits(QUOTA_LIMITS)
