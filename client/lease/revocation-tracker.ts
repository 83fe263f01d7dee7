/**
 * Grants whose end somebody wants to hear of at once. While there is one, a connection is kept, also where nothing else is asked
 * for; and what became of a grant while there was none is asked with the next one. Keeps no process alive, and renews nothing.
 */

import { ERRORS, type GetFields, LIMITS, type LossReason, OK, OP } from '@leasehold/protocol/core'
import { type Call, CallbackCall } from '../rpc/call.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { type Grant, grantKey } from './grant.js'
import { type RenewalDeps, renewal } from './renewals.js'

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

  get any(): boolean {
    return this.#grants.size > 0
  }

  add(grant: Grant): void {
    const { connections } = this.#deps
    this.#grants.set(grant, null)
    if (!connections.open) connections.want()
    else if (grant.connection !== connections.generation) this.#look(grant)
    connections.listen()
  }

  /** Safe for one that is not there. */
  remove(grant: Grant): void {
    const look = this.#grants.get(grant)
    if (look !== null && look !== undefined) this.#deps.calls.withdraw(look)
    this.#grants.delete(grant)
  }

  /** There is a connection: from now on its member tells what ends. */
  opened(): void {
    for (const [grant, look] of this.#grants) if (look === null) this.#look(grant)
  }

  /** Reads whether the cluster still has the grant. For a worker that is a check-in that extends nothing. */
  #look(grant: Grant): void {
    const deps = this.#deps
    const isWorker = grant.is.worker !== undefined
    const done = () => {
      if (this.#grants.has(grant)) this.#grants.set(grant, null)
    }
    const look = new CallbackCall({
      op: isWorker ? OP.workerCheckIn : OP.get,
      patient: true,
      fields: () => (isWorker ? [...grantKey(grant.is), true] : [grant.is.name]),
      answered: (code, fields) => {
        done()
        if (isWorker) {
          if (code === ERRORS.LEASE_LOST.wire) grant.endedThere(fields[1] as LossReason)
          return
        }
        const lease = code === OK ? (fields as GetFields)[0] : null
        const held = lease?.[2] === grant.is.token && lease[5] === 'held'
        // Its answer says why it has ended; that it has is certain, so nothing is prolonged.
        if (!held && grant.lossReason === null) renewal(deps, grant, deps.timeoutMs)
      },
      failed: done,
    })
    this.#grants.set(grant, look)
    deps.calls.submit(look, deps.clocks.monotonicMs() + LIMITS.ttlMsMax)
  }
}
