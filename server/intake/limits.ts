/** Limits of the front door. Counts are of requests, bytes are of their bodies as they arrived. */
import { LIMITS } from '@leasehold/protocol'

export const INTAKE_LIMITS = {
  // accepted and not yet answered; waiting acquires are counted apart
  inFlightPerSessionMax: 4_096,
  inFlightBytesPerSessionMax: 4_194_304,
  inFlightMax: 32_768,
  inFlightBytesMax: 67_108_864,

  // acquires that stand in a queue
  waitingPerSessionMax: 16_384,
  waitingMax: 200_000,

  // a page is up to a thousand rows: few at a time, and those of the audit are read from disk
  pagesPerSessionMax: 16,
  historyReadsMax: 64,

  /** Pools of which it is kept what deals need: the others are looked at anew for each tenant. */
  cachedDecksMax: 64,

  // what a refused client is told; drawn anew for each, so that they do not come back together
  retryAfterMsMin: 25,
  retryAfterMsMax: 250,

  // now and then it is said who is refused: of so many clients those with most refusals
  overloadReportS: 10,
  rejectedClientsTrackedMax: 1_024,
  rejectedClientsReportedMax: 5,

  // one structured event per unit of work, as far as it is affordable
  eventsOfOneKindMax: 30,
  sampleEvery: 100,
  slowMs: 1_000,
  eventsPerSecondMax: 50,
} as const

/** How the gate follows what it measures: limiter/concurrency-limiter.ts. */
export const LIMITER = {
  /** Changes on their way at a time, where nothing says that this is too much, */
  inFlightMax: INTAKE_LIMITS.inFlightMax,
  /** and where everything does. */
  inFlightMin: 64,
  /** So long a change may wait for others, beyond twice what it takes alone, */
  patienceMs: 25,
  /** and twice the time for which the member stood still, of which so much counts: less would refuse what can be served; */
  stillMsMax: 75,
  /** but no longer than this in all. */
  patienceMsMax: 500,
  /** Longer than an election, and shorter than the time after which it is said that nobody leads: what has waited for so long is not executed any more. */
  queuedMsMax: 1_000,
  /** A window is as long as the period in which a container's share of a processor is counted, or longer, */
  windowMs: 100,
  /** until it has so many answers, */
  answersMin: 32,
  /** or for so long: then there is no queue. */
  windowMsMax: 1_000,
  /** With each window the limit grows by so much, or by more where nobody has to wait for long, */
  growth: 1.1,
  growthMax: 1.5,
  /** or falls to this share of itself at least, and to no less than this share of what was on its way. */
  decayLeast: 0.93,
  decay: 0.7,
  /** After so long without a refusal a queue may be a hiccup: for so long the limit leaves room */
  calmMs: 2_000,
  hiccupMs: 2_500,
  /** for what was served in this time before. With much more, callers give up, and their cancels come on top. */
  hiccupRoomMs: 600,
  /** So many answers in a window tell what a member can do. Where more than a window's work waits, it lets in that of this time, and so many at least. */
  surgeAnswers: 256,
  surgeRoomMs: 400,
  surgeRoomMin: INTAKE_LIMITS.inFlightPerSessionMax,
  /** Where so many are turned away for each that is finished, the limit gives way where changes wait for more than this part of what they may. */
  pressedExcess: 0.05,
  pressedShare: 0.45,
  /** A member that had nothing to do for this part of about so long is not pressed, however many it refuses. */
  leisureShare: 0.3,
  leisureMs: 1_000,
  /** What is finished in a millisecond, and the excess, are averaged over so long. */
  averageMs: 2_000,
  /** What was asked for so long ago counts half. */
  demandMs: 1_000,
  /** Who asks for this part of all, and for so many times as much as another, is refused in the other's place, */
  greedyShare: 1 / 3,
  greedyTimes: 8,
  /** while what is on its way is finished in this time. */
  modestMs: 500,
  /** Where the others ask for this part of all, and there is a queue, he is on a leash: changes wait no longer than this for his. */
  othersShare: 0.1,
  greedyMs: 10,
  /** It allows so many on their way at least, and is let out by so much with a window. */
  leashMin: 16,
  leashGrowth: 1.25,
  /** A limit that has fallen for so long has ended every queue. */
  fallingMsMax: 3_000,
  /** Up to so much of the limit the usual requests are let in, */
  usualShare: 0.9,
  /** critical ones, which need room beyond what releases and bursts bring on top, */
  criticalShare: 1.8,
  /** and those that their callers can do without. */
  sheddableShare: 0.5,
  /** A class that is turned away keeps so much all the same: none starves. */
  floorShare: 0.05,
  /** Who is turned away stays away up to so many times longer. */
  excessMax: 20,
} as const

/** The relations that hold between these limits and the wire's. Throws RangeError. */
export function assertIntakeLimits(l: { readonly [K in keyof typeof INTAKE_LIMITS]: number }): void {
  const relations: [boolean, string][] = [
    [LIMITS.frameRequestsMax <= l.inFlightPerSessionMax, 'a full frame fits an idle lane'],
    [LIMITS.frameBytesMax <= l.inFlightBytesPerSessionMax, 'the largest frame fits an idle lane'],
    [l.inFlightPerSessionMax <= l.inFlightMax, 'one lane does not exceed all lanes'],
    [l.inFlightPerSessionMax + l.waitingPerSessionMax < SLOTS_MAX, 'every slot of a lane has its number'],
    [l.pagesPerSessionMax <= l.historyReadsMax, 'one lane does not exceed all lanes in pages'],
    [l.eventsOfOneKindMax < l.eventsPerSecondMax, 'a flood of one kind of event leaves room for the others'],
    [l.rejectedClientsReportedMax <= l.rejectedClientsTrackedMax, 'who is told of was counted'],
    [l.retryAfterMsMin < l.retryAfterMsMax, 'there is room for jitter'],
    [
      l.retryAfterMsMax * (1 + LIMITER.excessMax) <= 10_000,
      'nobody is sent away for longer than a lease usually lasts',
    ],
    [LIMITER.inFlightMin * LIMITER.floorShare > 1, 'the smallest floor is a request at least'],
  ]
  for (const [holds, claim] of relations) if (!holds) throw new RangeError(`intake limits disagree: ${claim}`)
}

/** Slots of one lane; a request's ticket is its slot and how often the slot was used before. */
export const SLOTS_MAX = 32_768

assertIntakeLimits(INTAKE_LIMITS)
