/** Limits and paces of what is published, and the relations between them, asserted at import. */
import { historyBytesOf, LIMITS, mapBytesOf, POOL_DEFAULTS, statesBytesOf } from '@leasehold/protocol'

export const PUBLISH_LIMITS = {
  /** A map comes so often, or as seldom as its size demands. */
  mapEveryMsMin: 10_000,
  /** Who has a map in which nobody is left waits for the next one so many times less long: a large map to all clients in one second would be a flood. */
  soonerTimes: 10,
  /** For one pool, to one client: maps and states together. */
  bytesPerSecondMax: 2_000,
  /** States come so often, and are made anew as often. */
  statesEveryMs: 1_000,
  /** The second is cut into so many parts: each client has one of them. */
  slots: 20,
  /** Who has taken nothing so many times in a row is too slow. */
  skipsMax: 10,
  /** At one member. */
  watchesMax: 50_000,
} as const

export type PublishLimits = { readonly [K in keyof typeof PUBLISH_LIMITS]: number }

export function assertPublishLimits(l: PublishLimits): void {
  const largest = { ...POOL_DEFAULTS, workersMax: LIMITS.poolWorkersMax, workerBytesMax: LIMITS.nameBytesMax }
  const relations: [boolean, string][] = [
    [l.statesEveryMs % l.slots === 0, 'a slot is a whole number of milliseconds'],
    [l.mapEveryMsMin % l.statesEveryMs === 0, 'a map comes together with states'],
    [2 * statesBytesOf(largest) <= l.bytesPerSecondMax, 'states leave room for maps'],
    [
      mapBytesOf(largest) + historyBytesOf({ ...largest, lookbackMs: 1 }) <= LIMITS.frameBytesMax,
      'the largest map fits a frame',
    ],
  ]
  for (const [holds, claim] of relations) if (!holds) throw new RangeError(`limits of publish/ disagree: ${claim}`)
}

assertPublishLimits(PUBLISH_LIMITS)
