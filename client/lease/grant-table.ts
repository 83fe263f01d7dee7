/**
 * The grants that a client holds, by token, for the pushes that say that one was ended by somebody else.
 * Never grows with grants that were dropped unheeded: those whose time is over are swept out as it fills.
 */

import type { LossReason } from '@leasehold/protocol/core'
import type { Grant } from './grant.js'

const SWEEP_MIN = 1_024

export class GrantTable {
  readonly #byToken = new Map<number, Grant>()
  #sweepAt = SWEEP_MIN

  add(grant: Grant): void {
    if (this.#byToken.size >= this.#sweepAt) {
      // A look ends what is over, and what has ended leaves the table.
      for (const held of [...this.#byToken.values()]) held.remainingMs()
      this.#sweepAt = Math.max(SWEEP_MIN, 2 * this.#byToken.size)
    }
    this.#byToken.set(grant.info.token, grant)
  }

  remove(grant: Grant): void {
    if (this.#byToken.get(grant.info.token) === grant) this.#byToken.delete(grant.info.token)
  }

  /** Those that are still held, as far as a look tells. */
  held(): Grant[] {
    return [...this.#byToken.values()].filter((grant) => grant.remainingMs() > 0)
  }

  /** Somebody else ended it. For a worker, `name` is its pool. */
  ended(name: string, token: number, reason: LossReason): void {
    const grant = this.#byToken.get(token)
    if (grant !== undefined && (grant.info.worker?.pool ?? grant.info.name) === name) grant.markEndedOnCluster(reason)
  }

  /** This process gives it back: no object that stands for it may be used any more. */
  markReleased(grant: Grant): void {
    grant.lose('released')
    this.#byToken.get(grant.info.token)?.lose('released')
  }
}
