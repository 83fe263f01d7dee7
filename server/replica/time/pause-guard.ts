/**
 * Detects that a leader's process has been paused for long enough to be replaced. Election timeouts do not count a
 * pause, so such a leader steps down only when it reads its peers' messages, which may come after the clients' requests.
 */
import { ELECTION_TIMEOUT_MS, LOG_LIMITS, type ReplicatedLog } from '../../log/index.js'

export class PauseGuard {
  readonly #log: ReplicatedLog
  readonly #pauseMs: number
  #tickedMs: number
  /** Read barriers that were started after a pause, and have not ended. */
  #barriers = 0

  constructor(log: ReplicatedLog, nowMs: number) {
    this.#log = log
    // Another member may have the shortest timeout. The last heartbeat may have been sent before the last tick.
    this.#pauseMs = Math.min(ELECTION_TIMEOUT_MS.min, log.electionTimeoutMs - LOG_LIMITS.tickMs)
    this.#tickedMs = nowMs
  }

  /** See `Replica.mayBeDeposed`. */
  mayBeDeposed(nowMs: number): boolean {
    return this.#barriers > 0 || this.#hasJustResumed(nowMs)
  }

  tick(nowMs: number): void {
    if (this.#hasJustResumed(nowMs)) {
      this.#barriers++
      // If the barrier fails, there is no quorum, and the log's own timeouts end the leadership.
      const ended = () => this.#barriers--
      this.#log.readBarrier().then(ended, ended)
    }
    this.#tickedMs = nowMs
  }

  #hasJustResumed(nowMs: number): boolean {
    return nowMs - this.#tickedMs >= this.#pauseMs && this.#log.leading && this.#log.status.peers.length > 1
  }
}
