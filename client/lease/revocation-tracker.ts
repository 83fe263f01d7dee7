/**
 * Grants whose end somebody wants to hear of at once. While there is one, a connection is kept, also where nothing else is asked
 * for; and what became of a grant while there was none is asked with the next one. Keeps no process alive, and renews nothing.
 */

import { ERRORS, type GetFields, LIMITS, type LossReason, OK, OP } from '@leasehold/protocol/core'
import { type Call, CallbackCall } from '../rpc/call.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { type Grant, grantKey } from './grant.js'
import { type RenewalDeps, startRenewal } from './renewals.js'

export interface RevocationTrackerDeps extends RenewalDeps {
  readonly connections: ConnectionManager
}

export class RevocationTracker {
  readonly #deps: RevocationTrackerDeps
  /** With the look that is under way. */
  readonly #grants = new Map<Grant, Call | null>()

  constructor(deps: RevocationTrackerDeps) {
    this.#deps = deps
  }

  get active(): boolean {
    return this.#grants.size > 0
  }

  add(grant: Grant): void {
    const { connections } = this.#deps
    this.#grants.set(grant, null)
    if (!connections.open) connections.connect()
    else if (grant.connection !== connections.generation) this.#check(grant)
    connections.startPinging()
  }

  /** Safe for one that is not there. */
  remove(grant: Grant): void {
    const check = this.#grants.get(grant)
    if (check !== null && check !== undefined) this.#deps.calls.withdraw(check)
    this.#grants.delete(grant)
  }

  /** There is a connection: from now on its member tells what ends. */
  opened(): void {
    for (const [grant, check] of this.#grants) if (check === null) this.#check(grant)
  }

  /** Reads whether the cluster still has the grant. For a worker that is a check-in that extends nothing. */
  #check(grant: Grant): void {
    const deps = this.#deps
    const isWorker = grant.info.worker !== undefined
    const done = () => {
      if (this.#grants.has(grant)) this.#grants.set(grant, null)
    }
    const check = new CallbackCall({
      op: isWorker ? OP.workerCheckIn : OP.get,
      persistent: true,
      fields: () => (isWorker ? [...grantKey(grant.info), true] : [grant.info.name]),
      answered: (code, fields) => {
        done()
        if (isWorker) {
          if (code === ERRORS.LEASE_LOST.wire) grant.markEndedOnCluster(fields[1] as LossReason)
          return
        }
        const lease = code === OK ? (fields as GetFields)[0] : null
        const held = lease?.[2] === grant.info.token && lease[5] === 'held'
        // Its answer says why it has ended; that it has is certain, so nothing is prolonged.
        if (!held && grant.lossReason === null) startRenewal(deps, grant, deps.timeoutMs)
      },
      failed: done,
    })
    this.#grants.set(grant, check)
    deps.calls.submit(check, deps.clocks.monotonicMs() + LIMITS.ttlMsMax)
  }
}
