/**
 * Checks that a lease that is not renewed expires within a bound, even during faults. Only true time with a healthy
 * leader counts toward the bound, which is:
 *
 *   (time remaining at the last renewal + one time entry interval + one tick) at the slowest allowed clock rate
 *   + one hold of the expiry watermark, if a hold was in progress or has started since
 *   + one time entry interval and a replication delay per leader change (elections are not healthy time)
 *   + the time to commit the entries that expire it, if each entry may expire only a few leases
 *
 * One hold is enough for any number of leaders: holds start at least 10 s apart, and the watermark catches up
 * after each. The same bound applies to unclaimed offers and lock-delays, so the next waiter is eventually served.
 */

import { HOLDERS_MAX } from '../workload/lease-workload.js'
import { minClusterTimeMs } from './clock-rate.js'
import type { CommittedLog } from './committed-log.js'
import type { Invariants } from './invariant.js'
import type { LeadershipChecker } from './leadership.js'
import type { Times } from './liveness.js'

const HOLD_MS = 1_000
const TIME_ENTRY_MS = 250
/** Tick interval plus the maximum timer lateness. */
const TICK_MS = 30 + 12
/** Commit latency with a healthy leader. */
const COMMIT_MS = 50

interface Deadline {
  readonly endMs: number
  /** The lease must be gone when the lower bound on cluster time reaches this value. */
  readonly dueMs: number
  /** Start of the latest hold when this deadline was set. NaN if that hold was in progress, so it is allowed for. */
  readonly holdAtMs: number
  round: number
}

export class ExpiryChecker {
  readonly #invariants: Invariants
  readonly #committedLog: CommittedLog
  readonly #leadership: LeadershipChecker
  readonly #times: Times
  readonly #entriesMs: number
  readonly #byToken = new Map<number, Deadline>()
  #round = 0

  constructor(deps: {
    invariants: Invariants
    committedLog: CommittedLog
    leadership: LeadershipChecker
    times: Times
    sweepPerEntryMax: number
  }) {
    this.#invariants = deps.invariants
    this.#committedLog = deps.committedLog
    this.#leadership = deps.leadership
    this.#times = deps.times
    this.#entriesMs = COMMIT_MS * Math.ceil(HOLDERS_MAX / deps.sweepPerEntryMax)
  }

  check(): void {
    const { model } = this.#committedLog
    this.#round++
    for (const { token, endMs, name } of model.grants) this.#checkDeadline(token, endMs, name)
    for (const { grant, untilMs } of model.delays) this.#checkDeadline(grant.token, untilMs, grant.name)
    for (const [token, { round }] of this.#byToken) if (round !== this.#round) this.#byToken.delete(token)
  }

  #checkDeadline(token: number, endMs: number, name: string): void {
    const { model } = this.#committedLog
    const nowMs = minClusterTimeMs(this.#times.healthyMs, this.#leadership.leaderCount)
    let deadline = this.#byToken.get(token)
    if (deadline?.endMs !== endMs) {
      const leftMs = Math.max(0, endMs - model.timeMs)
      // Use the hold's start time: in its first millisecond the watermark still equals cluster time.
      const held = model.timeMs - model.holdAtMs < HOLD_MS
      const dueMs = nowMs + leftMs + TIME_ENTRY_MS + TICK_MS + this.#entriesMs
      deadline = { endMs, dueMs, holdAtMs: held ? Number.NaN : model.holdAtMs, round: 0 }
      this.#byToken.set(token, deadline)
    }
    deadline.round = this.#round
    const lateMs = nowMs - deadline.dueMs - (deadline.holdAtMs === model.holdAtMs ? 0 : HOLD_MS)
    this.#invariants.check(
      lateMs <= 0,
      () =>
        `late expiry: ${name} with token ${token} was due at ${endMs}; cluster time ${model.timeMs}, watermark ${model.watermarkMs}, ${lateMs} ms late`,
    )
  }
}
