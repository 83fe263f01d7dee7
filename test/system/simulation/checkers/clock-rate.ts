/**
 * Checks upper and lower bounds on the rate of cluster time against true time.
 *
 * Upper bound: cluster time never outruns true time by more than the clock rate error. It stops while no leader or no
 * quorum is running, apart from the time a leader needs to notice and the stall it may count on resuming from a pause.
 *
 * Lower bound: while a leader is healthy, cluster time is no slower than the slowest allowed clock. A leader change may
 * lose one time entry interval plus the entries in flight. Rounding and late ticks must not accumulate.
 *
 * Each entry is compared with the worst earlier entry, so both bounds hold over every interval of a run.
 */

import { RATE_ERROR } from '../env/clocks.js'
import type { Invariants } from './invariant.js'
import type { Times } from './liveness.js'

/**
 * Cluster time that one leader change may lose. The new leader resumes from the last surviving entry, which is at most
 * a time entry interval, a tick and a replication delay old. Elections do not count as healthy time in the first place.
 */
export const LOST_PER_LEADER_MS = 250 + 42 + 100
/** Timestamps are whole milliseconds. */
const AHEAD_SLACK_MS = 1.001
/** Liveness is only sampled periodically. */
const BEHIND_SLACK_MS = 100

/** The simulator's counters at the moment a timestamp was assigned. */
export interface TimeSample extends Readonly<Times> {
  readonly atMs: number
  readonly leaders: number
}

export class ClockRateChecker {
  readonly #invariants: Invariants
  /** Minimum so far of (timestamp - true time at the fastest rate). */
  #minAhead = Number.POSITIVE_INFINITY
  /** Minimum so far of (healthy time at the slowest rate - timestamp). */
  #minBehind = Number.POSITIVE_INFINITY

  constructor(invariants: Invariants) {
    this.#invariants = invariants
  }

  /** Checks the timestamp of a committed entry against the counters sampled when it was assigned. */
  check(index: number, timeMs: number, { atMs, healthyMs, stalledMs, leaders }: TimeSample): void {
    const ahead = timeMs - (atMs - stalledMs) * (1 + RATE_ERROR)
    this.#invariants.check(
      ahead <= this.#minAhead + AHEAD_SLACK_MS,
      () =>
        `cluster time outruns true time: entry ${index} has timestamp ${timeMs}, ${ahead - this.#minAhead} ms ahead`,
    )
    this.#minAhead = Math.min(this.#minAhead, ahead)
    const behind = minClusterTimeMs(healthyMs, leaders) - timeMs
    this.#invariants.check(
      behind <= this.#minBehind + BEHIND_SLACK_MS,
      () =>
        `cluster time lags under a healthy leader: entry ${index} has timestamp ${timeMs}, ${behind - this.#minBehind} ms behind`,
    )
    this.#minBehind = Math.min(this.#minBehind, behind)
  }
}

/** Lower bound on cluster time after `healthyMs` with a healthy leader, across `leaders` leaders. */
export const minClusterTimeMs = (healthyMs: number, leaders: number): number =>
  healthyMs * (1 - RATE_ERROR) - leaders * LOST_PER_LEADER_MS
