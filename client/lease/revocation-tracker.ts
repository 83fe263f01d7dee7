/**
 * Grants whose end somebody wants to hear of at once. While there is one, a connection is kept, also where nothing else is asked
 * for; and what became of a grant while there was none is asked with the next one. Keeps no process alive, and renews nothing.
 */
import { ERRORS, type GetFields, LIMITS, type LossReason, OP, type Op } from '@leasehold/protocol'
import type { Core } from '../core/context.js'
import { Call } from '../rpc/call.js'
import { isOk } from '../rpc/request.js'
import { type Grant, grantKey } from './grant.js'
import { renewal } from './renewals.js'

/** Reads whether the cluster still has the grant. For a worker that is a check-in that extends nothing. */
class Look extends Call {
  override readonly op: Op
  override readonly patient = true
  readonly #grant: Grant
  readonly #done: (held: boolean | null) => void

  constructor(grant: Grant, done: (held: boolean | null) => void) {
    super()
    this.op = grant.is.worker === undefined ? OP.get : OP.workerCheckIn
    this.#grant = grant
    this.#done = done
    this.holds = false
  }
  override fields(): readonly unknown[] {
    return this.op === OP.get ? [this.#grant.is.name] : [...grantKey(this.#grant.is), true]
  }
  override answered(code: number, fields: readonly unknown[]): void {
    if (this.op === OP.workerCheckIn) {
      this.#done(null)
      if (code === ERRORS.LEASE_LOST.wire) this.#grant.endedThere(fields[1] as LossReason)
      return
    }
    const lease = isOk(code) ? (fields as GetFields)[0] : null
    this.#done(lease?.[2] === this.#grant.is.token && lease[5] === 'held')
  }
  override failed(): void {
    this.#done(null)
  }
}

export class RevocationTracker {
  readonly #core: () => Core
  /** With the look that is under way. */
  readonly #grants = new Map<Grant, Look | null>()

  /** `core` is there once the client is put together. */
  constructor(core: () => Core) {
    this.#core = core
  }

  get any(): boolean {
    return this.#grants.size > 0
  }

  add(grant: Grant): void {
    const { connections, contact } = this.#core()
    this.#grants.set(grant, null)
    if (!contact.open) contact.want()
    else if (grant.connection !== connections.opened) this.#look(grant)
    contact.listen()
  }

  /** Safe for one that is not there. */
  remove(grant: Grant): void {
    const look = this.#grants.get(grant)
    if (look !== null && look !== undefined) this.#core().calls.withdraw(look)
    this.#grants.delete(grant)
  }

  /** There is a connection: from now on its member tells what ends. */
  opened(): void {
    for (const [grant, look] of this.#grants) if (look === null) this.#look(grant)
  }

  #look(grant: Grant): void {
    const core = this.#core()
    const look = new Look(grant, (held) => {
      if (this.#grants.has(grant)) this.#grants.set(grant, null)
      // Its answer says why it has ended; that it has is certain, so nothing is prolonged.
      if (held === false && grant.lossReason === null) renewal(core, grant, core.timeoutMs)
    })
    this.#grants.set(grant, look)
    core.calls.submit(look, core.clocks.monotonicMs() + LIMITS.ttlMsMax)
  }
}
