/**
 * One request for a key's tokens, which may wait in the key's queue on the cluster. Only its first attempt waits. A
 * later one is decided at once, so that its reply shows whether an outage is over. The take's age restores its place.
 */

import {
  encodeRequest,
  OK,
  OP,
  QUOTA_OPS,
  TAKE_WAIT_MS_MIN,
  TAKEN,
  type TakeRequest,
  WAITING_TAKES_REVISION,
} from '@leasehold/protocol'
import { abortedError, type Executed, type LeaseholdError } from '../errors.js'
import { Call, CallbackCall, STATE } from '../rpc/call.js'
import type { RpcDeps } from '../rpc/call-options.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { admissionOf, denialOf } from './key-requests.js'
import type { Admission } from './types.js'

/** The least time that a request is given, whatever the client's `timeout`. A reply that comes too late loses tokens. */
const REQUEST_MS_MIN = 2_000

type Deps = RpcDeps & { readonly connections: ConnectionManager }

export const canWait = ({ connections }: Deps): boolean => connections.revision >= WAITING_TAKES_REVISION

export class KeyTakeCall extends Call {
  override readonly op = OP.take
  override readonly paced = true
  readonly #deps: Deps
  readonly #take: TakeRequest
  readonly #sinceMs: number
  #waitMs: number
  #canceled = false
  #resolve!: (admission: Admission) => void
  #reject!: (error: unknown) => void

  constructor(deps: Deps, take: TakeRequest, sinceMs: number, waitMs: number) {
    super()
    this.#deps = deps
    this.#take = take
    this.#sinceMs = sinceMs
    this.#waitMs = waitMs
  }

  /** Whether its latest attempt asks to wait. */
  get waits(): boolean {
    return this.#waitMs > TAKE_WAIT_MS_MIN
  }

  /** Whether the member has confirmed that it waits. */
  get isQueued(): boolean {
    return this.state === STATE.queued
  }

  /** Rejects with ABORTED if the call is canceled before it has a result. May be called again after a rejection. */
  submit(): Promise<Admission> {
    if (this.attempt > 0) this.#waitMs = TAKE_WAIT_MS_MIN
    return new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
      this.#deps.calls.submit(this, this.#replyByMs() + this.#waitMs)
    })
  }

  /** Withdraws the take. If a member may have it, its result can still arrive until the member confirms. */
  cancel(): void {
    const { calls, connections } = this.#deps
    if (this.attempt === 0 || !connections.open) this.#abandon()
    else if (this.waits && !this.#canceled) {
      this.#canceled = true
      // The member confirms only after it has answered a take that it charged.
      const answered = () => this.waits && this.#abandon(this.isQueued ? 'no' : this.executed)
      const failed = () => this.waits && this.#abandon()
      const fields = () => encodeRequest(QUOTA_OPS.cancelTake, { id: this.id })
      const options = { op: OP.cancelTake, persistent: true, fields, answered, failed }
      calls.submit(new CallbackCall(options), this.#replyByMs())
    }
  }

  override fields(): readonly unknown[] {
    if (this.attempt > 0 || !canWait(this.#deps)) {
      this.#waitMs = TAKE_WAIT_MS_MIN
      this.deadlineMs = Math.min(this.deadlineMs, this.#replyByMs())
    }
    const ageMs = Math.round(this.#deps.clocks.monotonicMs() - this.#sinceMs)
    return encodeRequest(QUOTA_OPS.take, {
      take: this.#take,
      ...(canWait(this.#deps) && { waitMs: this.#waitMs, ageMs }),
    })
  }

  override queuedForMs(): number {
    return this.#waitMs
  }

  override answered(code: number, fields: readonly unknown[]): void {
    try {
      this.#resolve(code === OK ? admissionOf(TAKEN.decode(fields)) : denialOf(code, fields))
    } catch (error) {
      this.#reject(error)
    }
  }

  override failed(error: LeaseholdError): void {
    this.#reject(error)
  }

  #replyByMs(): number {
    return this.#deps.clocks.monotonicMs() + Math.max(this.#deps.timeoutMs, REQUEST_MS_MIN)
  }

  #abandon(executed: Executed = this.executed): void {
    this.#deps.calls.withdraw(this)
    this.#reject(abortedError(AbortSignal.abort(), executed))
  }
}
