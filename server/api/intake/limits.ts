/** Limits of admission control. Counts are requests; bytes are request bodies as received. */
import { assertRules, LIMITS } from '@leasehold/protocol'

export const INTAKE_LIMITS = {
  /** The memory budget for clients (client-memory.ts). A server derives it from its heap. */
  clientBytesMax: 2 ** 32,
  /** Request entries that are kept for reuse may take this fraction of that budget, in addition to it. */
  spareEntriesShare: 1 / 64,

  // Admitted and not yet answered. Waiting requests are counted separately.
  inFlightPerSessionMax: 4_096,
  inFlightBytesPerSessionMax: 4_194_304,
  inFlightMax: 32_768,
  inFlightBytesMax: 67_108_864,
  /** Takes and reads stop at this fraction of both, and renewals and releases at this multiple. */
  inFlightQueriesShare: 0.875,
  inFlightRenewalsShare: 1.125,

  // Acquires and takes that wait in a queue.
  waitingPerSessionMax: 16_384,
  waitingMax: 200_000,
  /** Takes stop at this fraction of both, so that they cannot keep acquires from waiting. */
  waitingTakesShare: 0.875,

  // Concurrent paged reads. A page has up to 1,000 rows, and history pages are read from disk.
  pagesPerSessionMax: 16,
  historyReadsMax: 64,

  // Lease searches (lease-searches.ts).
  /** Rows that a search reads in one event-loop iteration, which is about a millisecond of work. */
  searchSliceRows: 4_096,
  /** Share of the time that long searches may use together, after a burst of `searchBurstMs` of work. */
  searchTimeShare: 0.05,
  searchBurstMs: 250,
  /** Equal searches count as one. */
  searchesQueuedMax: 128,
  searchQueuedMsMax: 5_000,

  /** The size of the cache of sharders for shard lookups. A server derives it from its heap. */
  sharderBytesMax: 16_777_216,

  // Range of the `retryAfterMs` of a rejection. It is random, so that clients do not retry together.
  retryAfterMsMin: 25,
  retryAfterMsMax: 250,

  // The periodic `overloaded` log event, which names the clients with the most rejections.
  overloadReportS: 10,
  rejectedClientsTrackedMax: 1_024,
  rejectedClientsReportedMax: 5,

  // Sampling and rate limits (per second) of the `request` log event.
  eventsOfOneKindMax: 30,
  sampleEvery: 100,
  slowMs: 1_000,
  eventsPerSecondMax: 50,
} as const

/** Tuning of the concurrency limiter. README.md lists what each mechanism prevents. */
export const LIMITER = {
  /** Ceiling and initial value of the adaptive in-flight limit. */
  inFlightMax: INTAKE_LIMITS.inFlightMax,
  /** Floor of the adaptive in-flight limit. */
  inFlightMin: 64,
  /** Queueing delay that is tolerated on top of twice the baseline latency and twice the longest recent stall. */
  targetDelayMs: 25,
  /** The longest stall that the target latency allows for. A lower value rejects load that the member can serve. */
  stallMsMax: 75,
  /**
   * A write that has waited this long to enter the log is rejected, unless it is a renewal or release. Longer than an
   * election, and shorter than the time after which a member reports that there is no leader.
   */
  queuedMsMax: 1_000,
  /** Minimum length of a measurement window. It covers one CPU quota period of a container. */
  windowMs: 100,
  /** A window is extended until this many writes have completed, so that a few slow ones do not look like a queue. */
  windowSamplesMin: 32,
  /** Factor by which the limit rises per window, and by which it backs off in the state `overloaded`. */
  growth: 1.1,
  /** Factor by which the limit rises per window with almost no queueing delay, or with nothing in flight. */
  fastGrowth: 1.5,
  /** With a standing queue, each window lowers the limit to at most this share of itself. */
  slowDecay: 0.93,
  /** With a standing queue, each window leaves at least this share of the part of the limit that was in use. */
  fastDecay: 0.7,
  /**
   * Time in which a passing queue is expected to drain. It is the time without rejections that allows `catchingUp`, the
   * longest stay in that state, and the time in `shrinking` after which the remaining latency becomes the baseline.
   */
  settleMs: 2_500,
  /**
   * The largest backlog, as time at the measured throughput, that is admitted while catching up, at the onset of a
   * surge, and for light clients. With much more, callers time out and their cancels add to the load.
   */
  backlogMs: 500,
  /** Completions in one window that give a usable throughput estimate, or rejections that indicate a flood. */
  surgeSamples: 256,
  /** The surge cap always admits this many writes: one session's full burst. */
  surgeBacklogMin: INTAKE_LIMITS.inFlightPerSessionMax,
  /** Mean rejections per completed write above which a member without spare CPU counts as overloaded. */
  overloadRejectionRatio: 0.05,
  /** Share of the target latency that queueing delay may reach before an overloaded limiter backs off. */
  overloadDelayShare: 0.45,
  /** A member whose event loop is idle for more than this share of the time is not overloaded, whatever it rejects. */
  spareIdleRatio: 0.3,
  /** Time constant of the moving averages of throughput and rejection ratio. */
  averageMs: 2_000,
  /** How far back recent load reaches: the half-life of request counts, and the time constant of the idle ratio. */
  recentMs: 1_000,
  /** A heavy client sends at least this share of all requests. */
  heavyShare: 1 / 3,
  /** A heavy client sends at least this many times the requests of an average other client, or of a light one. */
  heavyFactor: 8,
  /** A heavy client is capped only if the other principals together send at least this share of all requests. */
  othersShareMin: 0.1,
  /** Mean delay that a heavy client may add to other writes before its cap is halved. */
  heavyDelayMs: 10,
  /** Floor of a heavy client's in-flight cap. */
  heavyCapMin: 16,
  /** Factor by which a heavy client's cap rises per window without delay. */
  heavyCapGrowth: 1.25,
  /** Share of the limit up to which first attempts of default criticality are admitted. Retries get the whole limit. */
  defaultShare: 0.9,
  /** Share of the limit up to which critical requests are admitted. Releases and bursts overshoot 1, so it is more. */
  criticalShare: 1.8,
  /** Share of the limit up to which sheddable requests are admitted. */
  sheddableShare: 0.5,
  /** Share of the limit that each work class may always use, so that none starves. */
  classFloorShare: 0.05,
  /** Cap on the rejection ratio by which `retryAfterMs` is scaled. */
  rejectionRatioMax: 20,
} as const

/** Upper bound on the entries of one dispatcher. A request's ticket is `generation * ENTRIES_MAX + index`. */
export const ENTRIES_MAX = 32_768

const l = INTAKE_LIMITS
assertRules('intake', [
  [LIMITS.frameRequestsMax <= l.inFlightPerSessionMax, 'an idle session must admit a full frame'],
  [LIMITS.frameBytesMax <= l.inFlightBytesPerSessionMax, 'an idle session must admit the largest frame'],
  [l.inFlightPerSessionMax <= l.inFlightMax, "a session's in-flight limit must not exceed the member's"],
  [l.inFlightPerSessionMax + l.waitingPerSessionMax < ENTRIES_MAX, 'every entry index must fit in a ticket'],
  [l.pagesPerSessionMax <= l.historyReadsMax, "a session's page limit must not exceed the member's"],
  [l.eventsOfOneKindMax < l.eventsPerSecondMax, 'one kind of log event must leave room for the others'],
  [l.rejectedClientsReportedMax <= l.rejectedClientsTrackedMax, 'reported clients must be tracked'],
  [l.retryAfterMsMin < l.retryAfterMsMax, 'retryAfterMs needs a range for jitter'],
  [l.retryAfterMsMax * (1 + LIMITER.rejectionRatioMax) <= 10_000, 'retryAfterMs must not exceed a typical lease TTL'],
  [LIMITER.inFlightMin * LIMITER.classFloorShare > 1, 'the class floor must be at least one request'],
])
