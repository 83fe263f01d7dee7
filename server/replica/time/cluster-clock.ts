/**
 * The leader's stamp: cluster time as `base + elapsed`. It must never outrun real time, from no stamp to no later one, and never go
 * back. Nor does it count long pauses of this process (nobody was heard meanwhile), or time without a quorum.
 *
 * Elapsed time is gathered at every tick and at every close of a batch. A stall that is shorter than an election counts in full, and at
 * once: on a starved machine cluster time would lag else, and dead holders would keep their leases for longer. What a stamp left out
 * and a later one made up for would be taken from whoever was granted something in between. Of a longer pause the excess is
 * forgotten. Fractions are carried: only the stamp is floored, or the cluster would lag a busy leader.
 */
import { type ClusterMs, clusterMs } from '@leasehold/protocol'
import type { Clock } from '../../ports/index.js'
import { REPLICA_LIMITS } from '../limits.js'

export class ClusterClock {
  readonly #clock: Clock
  readonly #stallMsMax: number
  readonly #quorumFresh: () => boolean
  /** Whole milliseconds of base and elapsed; the fraction stands apart, so that no rounding adds up over the months. */
  #wholeMs = 0
  #fractionMs = 0
  #seenMs = 0
  #leading = false

  /** `quorumFresh`: a quorum has answered within an election timeout. What elapses while it has not is forgotten. */
  constructor(clock: Clock, quorumFresh: () => boolean, stallMsMax: number = REPLICA_LIMITS.stallMsMax) {
    this.#clock = clock
    this.#quorumFresh = quorumFresh
    this.#stallMsMax = stallMsMax
  }

  /** Starts at the moment of leading; `baseMs` is the time of the last entry of the leader's log. */
  lead(baseMs: ClusterMs): void {
    this.#wholeMs = baseMs
    this.#fractionMs = 0
    this.#seenMs = this.#clock.monotonicMs()
    this.#leading = true
  }

  follow(): void {
    this.#leading = false
  }

  /** Gathers what has elapsed. Called at every tick. Returns the gain in milliseconds, with its fraction. */
  gather(): number {
    const now = this.#clock.monotonicMs()
    const delta = now - this.#seenMs
    this.#seenMs = now
    if (!this.#leading || !(delta > 0) || !this.#quorumFresh()) return 0
    const gain = Math.min(delta, this.#stallMsMax)
    const sum = this.#fractionMs + gain
    const whole = Math.floor(sum)
    this.#wholeMs += whole
    this.#fractionMs = sum - whole
    return gain
  }

  /** The stamp of a batch that closes now. Throws when this member does not lead. */
  stamp(): ClusterMs {
    if (!this.#leading) throw new Error('only a leader stamps')
    this.gather()
    return clusterMs(this.#wholeMs)
  }
}
