/**
 * Giving a grant back. The request goes on until the cluster has answered, or the grant's time there is over, however long its
 * callers wait: a lease that nobody uses any more must not stay held because of one lost answer. Keeps no process alive
 * but for those who wait.
 */

import { ERRORS, type LossReason, OK, OP, type Op } from '@leasehold/protocol/core'
import type { LeaseholdError } from '../errors.js'
import { Call } from '../rpc/call.js'
import { grantError, type RequestDeps, type RequestOptions } from '../rpc/request.js'
import { withTimeout } from '../time/sleep.js'
import type { TimerWheel } from '../time/timer-wheel.js'
import { type Grant, grantKey, type PendingRelease } from './grant.js'

export interface ReleaseDeps extends Pick<RequestDeps, 'calls' | 'clocks'> {
  readonly wheel: TimerWheel
}

/** Null: it was this holder's until now. Else why it had ended before. */
type ReleaseResult = LossReason | null

class ReleaseCall extends Call implements PendingRelease {
  override readonly op: Op
  override readonly persistent = true
  readonly #deps: ReleaseDeps
  readonly #grant: Grant
  readonly #result: Promise<ReleaseResult>
  #resolve!: (result: ReleaseResult) => void
  #reject!: (error: LeaseholdError) => void
  #callers = 0
  readonly #disposed: boolean

  constructor(deps: ReleaseDeps, grant: Grant, disposed: boolean) {
    super()
    this.#disposed = disposed
    this.#deps = deps
    this.#grant = grant
    this.op = grant.info.worker === undefined ? OP.release : OP.workerLeave
    this.keepAlive = false
    this.#result = new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    // Nobody may be waiting any more.
    this.#result.catch(() => {})
  }

  override fields(): readonly unknown[] {
    const key = grantKey(this.#grant.info)
    return this.#disposed ? [...key, true] : key
  }

  override answered(code: number, fields: readonly unknown[]): void {
    if (code === OK) this.#resolve(null)
    else if (code === ERRORS.LEASE_LOST.wire) this.#resolve(fields[1] as LossReason)
    else if (code === ERRORS.POOL_NOT_FOUND.wire) this.#resolve('deleted')
    else this.failed(grantError(this.#grant.info.name, code, fields))
  }

  /** It may be tried again. */
  override failed(error: LeaseholdError): void {
    this.#grant.release = null
    this.#reject(error)
  }

  /** The answer, for one caller: who gives up waiting does not call it off. */
  async wait(options: RequestOptions): Promise<ReleaseResult> {
    const { calls } = this.#deps
    if (this.#callers++ === 0) calls.setKeepAlive(this, true)
    try {
      const timeoutError = () => calls.errorOf(this)
      return await withTimeout(this.#deps.wheel, this.#result, options, timeoutError, () => this.executed)
    } finally {
      if (--this.#callers === 0) calls.setKeepAlive(this, false)
    }
  }
}

/** Joins what is under way, or begins. The grant has to have ended here before. `disposed`: see WorkerLeave. */
export function releaseGrant(
  deps: ReleaseDeps,
  grant: Grant,
  options: RequestOptions,
  disposed = false,
): Promise<ReleaseResult> {
  if (grant.release === null) {
    const call = new ReleaseCall(deps, grant, disposed)
    grant.release = call
    call.criticality = options.criticality ?? null
    deps.calls.submit(call, deps.clocks.monotonicMs() + Math.max(grant.info.ttlMs, options.timeoutMs))
  }
  return grant.release.wait(options)
}
