/**
 * The grants that a client holds, indexed by fencing token, for pushes that report that the cluster ended one. Expired
 * grants are swept as the table fills, so leases that the application simply dropped do not accumulate.
 */

import type { LossReason } from '@leasehold/protocol/core'
import type { Grant } from './grant.js'

const SWEEP_MIN = 1_024

/** A transfer adds a grant if it fails, and a worker's join if it succeeds. */
type GrantRequest = 'transfer' | 'join'

export class GrantTable {
  readonly #byToken = new Map<number, Grant>()
  #sweepAt = SWEEP_MIN
  /** Requests in flight that may add a grant, and that cannot be canceled. Their promises never reject. */
  readonly #requests = new Map<Promise<void>, GrantRequest>()
  /** Called after a grant is added. */
  onAdded: ((grant: Grant) => void) | null = null

  add(grant: Grant): void {
    if (this.#byToken.size >= this.#sweepAt) {
      // The check ends an expired grant, which removes it from the table.
      for (const held of [...this.#byToken.values()]) held.remainingMs()
      this.#sweepAt = Math.max(SWEEP_MIN, 2 * this.#byToken.size)
    }
    this.#byToken.set(grant.info.token, grant)
    this.onAdded?.(grant)
  }

  /** Replaces a live grant with its stand-in. See `Ending.standIn`. */
  addStandIn(grant: Grant): Grant {
    const standIn = grant.clone()
    standIn.connection = grant.connection
    standIn.releasedByClose = true
    grant.ending.standIn = standIn
    this.#byToken.set(grant.info.token, standIn)
    return standIn
  }

  get(token: number): Grant | undefined {
    return this.#byToken.get(token)
  }

  /** Records a request until it settles, so that `close()` can wait for it. The result never rejects. */
  track(kind: GrantRequest, request: Promise<unknown>): Promise<void> {
    const forget = (): void => void this.#requests.delete(settled)
    const settled: Promise<void> = request.then(forget, forget)
    this.#requests.set(settled, kind)
    return settled
  }

  requests(kinds: readonly GrantRequest[]): Promise<void>[] {
    return [...this.#requests].flatMap(([settled, kind]) => (kinds.includes(kind) ? [settled] : []))
  }

  /** The grants with a renewal in flight. */
  renewing(): Grant[] {
    return [...this.#byToken.values()].filter(({ renewal }) => renewal !== null)
  }

  remove(grant: Grant): void {
    if (this.#byToken.get(grant.info.token) === grant) this.#byToken.delete(grant.info.token)
  }

  /** The grants that are still valid. */
  held(): Grant[] {
    return [...this.#byToken.values()].filter((grant) => grant.remainingMs() > 0)
  }

  /** Handles a push that reports the end of a grant. For a worker, `name` is its pool. */
  ended(name: string, token: number, reason: LossReason): void {
    const grant = this.#byToken.get(token)
    if (grant !== undefined && (grant.info.worker?.pool ?? grant.info.name) === name) grant.markEndedOnCluster(reason)
  }

  /** Ends the grant locally before a release, along with any other object that has the same fencing token. */
  markReleased(grant: Grant): void {
    grant.lose('released')
    this.#byToken.get(grant.info.token)?.lose('released')
  }
}
