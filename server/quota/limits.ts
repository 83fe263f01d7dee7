/** Limits and paces of a member's quotas, and the relations between them, asserted at import. */
import { LIMITS } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '../replica/index.js'

export const QUOTA_LIMITS = {
  /** Quotas that this member has an account of. */
  accountsMax: LIMITS.quotasMax,
  /** Requests that wait for tokens. */
  waitingMax: 20_000,
  /** Tabs of one client's connection, and of all. */
  tabsPerSessionMax: 1_024,
  tabsMax: 100_000,
  /** Claims of one draw; what is beyond waits for the next. */
  claimsPerDrawMax: 4_096,

  // the cycle
  /** What is asked for within this goes into one draw. */
  drawGatherMs: 2,
  /** An account is looked at so often while anything is going on. */
  tickMs: 20,
  /** While tokens are spent, a draw reports it at least so often: less for a small bucket, which would starve. */
  cycleMsMin: 20,
  cycleMsMax: 100,
  /** So long in advance a busy quota draws what it will want. */
  aheadMs: 200,
  /** and no more than flows in meanwhile, or one part in so many of what is left: the last tokens are for those who ask. */
  spareParts: 16,
  /** How much of what was measured lately counts against what was known before. */
  demandShare: 0.3,
  /** Tokens that nobody asked for in so long go back. */
  idleMs: 1_000,
  /** An account of which nothing is outstanding is forgotten after this. */
  forgetMs: 10_000,
  /** With less left of a tab, a client gets nothing of it before it lasts longer. */
  passOnMsMin: 1_000,
  /** A draw of which nothing is heard for so long: nobody can say. */
  unavailableMs: 1_500,
  /** Of what was said to come back after, so much more by chance: those denied together do not come back together. */
  jitterShare: 0.02,
  jitterMsMax: 1_000,

  // queued takes
  /** A queued client's request is held this long at most. */
  holdMs: 200,
  /** A queued client asks again within this, and loses its place if it is late by as much again. */
  pollMsMax: 1_000,
  /** The leader is reminded this often of a queue's oldest waiters, and of so many of them. */
  announceMs: 500,
  announcedMax: 16,

  // keys
  /** Active keys that have a bucket each: some 40 bytes of memory. */
  keyBucketsMax: 1_000_000,
  /** Keys of which a member asks whoever leads. */
  keyAccountsMax: 24_576,
  /** Asked for in one message, and bytes of names and keys in it. */
  keyAsksMax: 512,
  keyBytesMax: 98_304,
  /** An ask of which nothing is heard is sent again after this. */
  keyAgainMs: 250,
  /** What is said of a key that is used up is believed for so long: somebody may have given tokens back, or reset it. */
  keyBelievedMs: 1_000,
  /** Changes of keys that wait for their answers. */
  keyChangesMax: 4_096,
  /** A change that was executed is known by its name for so long, and so many are: some 40 bytes of memory each. */
  keySettledMs: 600_000,
  keySettledMax: 262_144,
  /** A key that is used up is not asked for again before, if its bucket is large enough for that. */
  keyPauseMs: 50,
  /** What was granted under a key and is not used goes back after this. */
  keyHeldMs: 500,
  /** What is known here of a key that nobody asked for in so long is forgotten. */
  keyIdleMs: 3_000,
  /** Buckets that changed, which whoever leads tells those who may lead next: in one message, and of all in one second. */
  keyRowsBytes: 98_304,
  keyRowsPerTurn: 50_000,
  /** A bucket that is full again so soon is not worth telling. */
  keySoonMs: 1_000,
  /** Buckets of limits that take longer to fill are kept on disk, so often. */
  keySlowMs: 60_000,
  keyKeptMs: 10_000,
  /** A member that has said nothing of its buckets for so long is not waited for. */
  keySilentMs: 3_000,
  /** Members tell each other which keys ask for most. */
  exchangeMs: 1_000,
  /** What a member told so long ago does not count any more. */
  exchangedMs: 5_000,
  /** Nothing is exchanged where nobody has asked by key for so long. */
  exchangeIdleMs: 120_000,
  topKeyCounters: 8_192,
  topKeyHalfLifeMs: 30_000,
  topKeysSentMax: 1_024,
} as const

/** Throws RangeError. */
export function assertQuotaLimits(l: { readonly [K in keyof typeof QUOTA_LIMITS]: number }): void {
  const relations: [boolean, string][] = [
    [
      2 * LIMITS.drawQuotasMax + l.claimsPerDrawMax + LIMITS.drawQuotasMax <= LIMITS.drawRowsMax,
      'a draw is within its bound',
    ],
    [l.cycleMsMin <= l.cycleMsMax, 'the shortest cycle is not the longest'],
    [l.tickMs <= l.cycleMsMin, 'every cycle is noticed'],
    [l.cycleMsMax < l.aheadMs, 'what is drawn in advance lasts until the next draw'],
    [l.aheadMs < l.idleMs, 'what is drawn in advance is not idle'],
    [l.passOnMsMin < LIMITS.quotaGrantMs, 'a fresh tab can be passed on'],
    [l.idleMs + l.unavailableMs < LIMITS.quotaGrantMs, 'what is idle goes back before it ends'],
    [l.announceMs < REPLICA_LIMITS.drawLatelyMs, 'the leader does not forget a waiter'],
    [l.tabsPerSessionMax <= l.tabsMax, 'one client does not exceed all'],
    [l.waitingMax < l.keyAccountsMax, 'a key for which nobody waits can always make way'],
    [l.keyRowsBytes + 1_024 < REPLICA_LIMITS.toldBytesMax, 'a part of the buckets fits a message'],
    [l.keyBytesMax + 32 * l.keyAsksMax < REPLICA_LIMITS.toldBytesMax, 'what is asked for at once fits a message'],
    [l.unavailableMs < l.keySettledMs, 'a change that is repeated is known'],
    [l.keyPauseMs <= l.keyBelievedMs, 'what is said of a key is believed until it may be asked for again'],
    [l.exchangeMs < l.exchangedMs, 'what is exchanged is believed until the next time'],
    [2 * l.exchangeMs < l.keySilentMs, 'one turn that is late is no silence'],
    [l.keyAgainMs < l.unavailableMs, 'an ask is repeated before it is given up'],
  ]
  for (const [holds, claim] of relations) if (!holds) throw new RangeError(`quota limits disagree: ${claim}`)
}

assertQuotaLimits(QUOTA_LIMITS)
