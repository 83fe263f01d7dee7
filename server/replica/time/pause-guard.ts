/**
 * Detects that a leader's process has been paused for long enough to be replaced. Election timeouts do not count a
 * pause, so such a leader steps down only when it reads its peers' messages, which may come after the clients' requests.
 * The same holds during a transfer, and after one that was aborted: its target may still have won.
 */
import { ELECTION_TIMEOUT_MS, LOG_LIMITS, type ReplicatedLog } from '../../log/index.js'

/**
 * The shortest time after a tick in which a leader can be replaced. Another member may have the shortest timeout, and
 * can be a tick early. The last heartbeat may have been sent one tick before the last.
 */
const PAUSE_MS = ELECTION_TIMEOUT_MS.min - 2 * LOG_LIMITS.tickMs
/** How long a confirmation counts. A leader that is cut off goes on for as long, at the default election timeout. */
const CONFIRMED_FOR_MS = LOG_LIMITS.electionMsMax

/** The start of a read barrier. */
interface Confirmation {
  readonly atMs: number
  readonly term: number
  readonly transfers: number
}

export class PauseGuard {
  readonly #log: ReplicatedLog
  #tickedMs: number
  /** Read barriers that were started after a pause, and have not ended. */
  #barriers = 0
  /** The transfers that have ended, as of the last tick. */
  #transfers = 0
  /** The latest barrier that succeeded. */
  #confirmed: Confirmation | null = null

  constructor(log: ReplicatedLog, nowMs: number) {
    this.#log = log
    this.#tickedMs = nowMs
  }

  /** See `Replica.mayBeDeposed`. */
  mayBeDeposed(nowMs: number): boolean {
    return this.#transfers !== this.#log.transfers || this.#barriers > 0 || this.#hasJustResumed(nowMs)
  }

  /** See `Replica.confirmedAtMs`. */
  confirmedAtMs(nowMs: number): number {
    const [confirmed, log] = [this.#confirmed, this.#log]
    const counts = log.leading && confirmed?.term === log.status.term && confirmed.transfers === log.transfers
    return counts && nowMs - confirmed.atMs <= CONFIRMED_FOR_MS ? confirmed.atMs : Number.NEGATIVE_INFINITY
  }

  tick(nowMs: number): void {
    const ended = this.#log.transferring ? this.#transfers : this.#log.transfers
    const hasAborted = ended !== this.#transfers && this.#log.leading
    this.#transfers = ended
    if (hasAborted || this.#hasJustResumed(nowMs)) {
      this.#barriers++
      // If the barrier fails, there is no quorum, and the log's own timeouts end the leadership.
      const done = () => this.#barriers--
      const confirmation = { atMs: nowMs, term: this.#log.status.term, transfers: ended }
      this.#log.readBarrier().then(() => {
        this.#confirmed = confirmation
        done()
      }, done)
    }
    this.#tickedMs = nowMs
  }

  #hasJustResumed(nowMs: number): boolean {
    return nowMs - this.#tickedMs >= PAUSE_MS && this.#log.leading && this.#log.status.peers.length > 1
  }
}
