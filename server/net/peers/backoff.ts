/**
 * Capped exponential backoff for redials. Each delay is jittered between 50% and 100%, so that members that lost their
 * link at the same moment do not dial in lockstep. Pure.
 */
import { PEER_LIMITS, type PeerLimits } from './limits.js'

export class Backoff {
  readonly #random: () => number
  readonly #limits: PeerLimits
  #failures = 0

  /** `random` is uniform in [0, 1). */
  constructor(random: () => number, limits: PeerLimits = PEER_LIMITS) {
    this.#random = random
    this.#limits = limits
  }

  /** The delay before the next attempt. `rejected` means that the peer's response makes a quick retry pointless. */
  nextDelayMs(rejected: boolean): number {
    const { retryMsMin, retryMsMax, refusedRetryMs } = this.#limits
    const bound = rejected ? refusedRetryMs : Math.min(retryMsMin * 2 ** this.#failures, retryMsMax)
    if (bound < retryMsMax) this.#failures++
    return bound * (0.5 + this.#random() / 2)
  }

  /** Returns to the shortest delay. Called after a link has been stable. */
  reset(): void {
    this.#failures = 0
  }
}
