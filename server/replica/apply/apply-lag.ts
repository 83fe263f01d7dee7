/**
 * Detects that this member is not applying entries that exist, because the quorum cannot commit them or because it is
 * catching up. Having a leader rules out neither: members with hung disks still answer heartbeats. Each tick adds a
 * bounded amount of time, so that a pause of this process is not mistaken for lag.
 */
import { LOG_LIMITS } from '../../log/index.js'
import { REPLICA_LIMITS } from '../limits.js'

export class ApplyLag {
  readonly #stuckMs: number
  #tickedMs: number
  /** The newest entry that was known when the current round began. The round ends once it is applied. */
  #target = 0
  #roundMs = 0
  #lastRoundMs = 0
  #latencyMs = 0

  constructor(nowMs: number, timeoutScale: number) {
    this.#stuckMs = timeoutScale * REPLICA_LIMITS.stuckMsMax
    this.#tickedMs = nowMs
  }

  /** Entries take too long to be applied here, so a renewal would too. */
  get lagging(): boolean {
    return Math.max(this.#roundMs, this.#lastRoundMs) >= this.#stuckMs + 2 * this.#latencyMs
  }

  /** `newest` is the last entry known to exist: in this member's log, or applied by another member. */
  tick(nowMs: number, applied: number, newest: number, latencyMs: number): void {
    this.#latencyMs = latencyMs
    const gainMs = Math.min(nowMs - this.#tickedMs, LOG_LIMITS.tickElapsedMsMax)
    this.#tickedMs = nowMs
    const waiting = applied < newest
    if (waiting && applied < this.#target) {
      this.#roundMs += gainMs
      return
    }
    this.#lastRoundMs = waiting ? this.#roundMs : 0
    this.#roundMs = 0
    this.#target = newest
  }
}
