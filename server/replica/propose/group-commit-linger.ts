/**
 * Holds the next batch for up to 1 ms after many replies, until most of those clients have sent their next command.
 *
 * A service that works on many leases sends its next commands as soon as it has the previous replies. They arrive over
 * several connections within a fraction of a millisecond. Without the linger, the first one would start a flush, and a
 * message to every member, that all the others must wait behind. The time limit counts from the latest replies, so it
 * can be extended at most once per batch in flight.
 */
import type { Clock } from '../../ports/index.js'
import { REPLICA_LIMITS } from '../limits.js'

export class GroupCommitLinger {
  readonly #clock: Clock
  readonly #onTimeout: () => void
  /** Commands answered since the last batch was sealed. */
  #answered = 0
  #answeredMs = 0
  /** A timer is pending. */
  #armed = false

  /** `onTimeout` is called when the linger ends. */
  constructor(clock: Clock, onTimeout: () => void) {
    this.#clock = clock
    this.#onTimeout = onTimeout
  }

  /** Records that `count` commands of one batch were answered. */
  onAnswered(count: number): void {
    if (count === 0) return
    this.#answered += count
    this.#answeredMs = this.#clock.monotonicMs()
  }

  /** Resets the count when a batch is sealed. */
  onSealed(): void {
    this.#answered = 0
  }

  /** Whether a batch of `count` commands, which would be flushed alone, should wait for more. */
  shouldWait(count: number, nowMs: number): boolean {
    if (this.#answered < REPLICA_LIMITS.groupLingerRepliesMin || count === 0) return false
    if (count >= this.#answered * REPLICA_LIMITS.groupLingerShare) return false
    const leftMs = this.#answeredMs + REPLICA_LIMITS.groupLingerMs - nowMs
    if (leftMs <= 0) return false
    if (!this.#armed) {
      this.#armed = true
      this.#clock.after(leftMs, this.#expired)
    }
    return true
  }

  readonly #expired = (): void => {
    this.#armed = false
    this.#onTimeout()
  }
}
