/**
 * Checks that a lease that is not renewed expires within a bound, even during faults. Only true time with a healthy
 * leader counts toward the bound, which is:
 *
 *   (time remaining at the last renewal + one time entry interval + one tick) at the slowest allowed clock rate
 *   + one hold of the expiry watermark, if a hold was in progress or has started since
 *   + one time entry interval and a replication delay per leader change (elections are not healthy time)
 *   + the time to commit the entries that expire it, if each entry may expire only a few leases
 *
 * One hold is enough for any number of leaders: holds start at least 10 s apart, and no lease in the workload lasts
 * that long. The same bound applies to unclaimed offers and lock-delays, so the next waiter is eventually served.
 */

import { NAMES } from '../workload/lease-workload.js'
import { slowest } from './clock-rate.js'
import type { Ledger } from './committed-log.js'
import type { Reigns } from './election-safety.js'
import type { Claims } from './invariant.js'
import type { Times } from './liveness.js'

const HOLD_MS = 1_000
const BEAT_MS = 250
/** Tick interval plus the maximum timer lateness. */
const TICK_MS = 30 + 12
/** Commit latency with a healthy leader. */
const COMMIT_MS = 50

interface Due {
  readonly endMs: number
  /** The lease must be gone when the lower bound on cluster time reaches this value. */
  readonly dueMs: number
  /** Start of the latest hold when this deadline was set. NaN if that hold was in progress, so it is allowed for. */
  readonly holdAtMs: number
  look: number
}

export class Dues {
  readonly #claims: Claims
  readonly #ledger: Ledger
  readonly #reigns: Reigns
  readonly #times: Times
  readonly #entriesMs: number
  readonly #byToken = new Map<number, Due>()
  #look = 0

  constructor(parts: { claims: Claims; ledger: Ledger; reigns: Reigns; times: Times; sweepPerEntryMax: number }) {
    this.#claims = parts.claims
    this.#ledger = parts.ledger
    this.#reigns = parts.reigns
    this.#times = parts.times
    this.#entriesMs = COMMIT_MS * Math.ceil(NAMES.length / parts.sweepPerEntryMax)
  }

  look(): void {
    const { model } = this.#ledger
    this.#look++
    for (const { token, endMs, name } of model.grants) this.#seen(token, endMs, name)
    for (const { grant, untilMs } of model.delays) this.#seen(grant.token, untilMs, grant.name)
    for (const [token, { look }] of this.#byToken) if (look !== this.#look) this.#byToken.delete(token)
  }

  #seen(token: number, endMs: number, name: string): void {
    const { model } = this.#ledger
    const nowMs = slowest(this.#times.wellMs, this.#reigns.changes)
    let due = this.#byToken.get(token)
    if (due?.endMs !== endMs) {
      const leftMs = Math.max(0, endMs - model.timeMs)
      // Use the hold's start time: in its first millisecond the watermark still equals cluster time.
      const held = model.timeMs - model.holdAtMs < HOLD_MS
      const dueMs = nowMs + leftMs + BEAT_MS + TICK_MS + this.#entriesMs
      due = { endMs, dueMs, holdAtMs: held ? Number.NaN : model.holdAtMs, look: 0 }
      this.#byToken.set(token, due)
    }
    due.look = this.#look
    const lateMs = nowMs - due.dueMs - (due.holdAtMs === model.holdAtMs ? 0 : HOLD_MS)
    this.#claims.hold(
      lateMs <= 0,
      () =>
        `late expiry: ${name} with token ${token} was due at ${endMs}; cluster time ${model.timeMs}, watermark ${model.watermarkMs}, ${lateMs} ms late`,
    )
  }
}
