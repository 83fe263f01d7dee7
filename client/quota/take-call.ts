/**
 * One take that a member decides. Allowances are charged once per request ID, so whatever repeats a take that may have
 * been executed must continue its call. A take that ends without a certain outcome goes to AbandonedTakes.
 */

import {
  ERRORS,
  EXCEEDED,
  encodeRequest,
  OK,
  OP,
  QUOTA_OPS,
  TAKE_COUNTS_REVISION,
  TAKEN,
  type Taken,
  type TakeRequest,
} from '@leasehold/protocol'
import type { LeaseholdError } from '../errors.js'
import { Call } from '../rpc/call.js'
import { outcomeError } from '../rpc/request.js'
import type { Mark } from '../time/validity.js'
import type { MemberDeps } from './allowance-support.js'
import type { Admission } from './types.js'

export class TakeCall extends Call {
  override readonly op = OP.take
  override readonly paced: boolean = true
  readonly take: TakeRequest
  readonly result: Promise<Admission>
  /** Whether an attempt may have been charged that `result` does not account for. Valid once that has settled. */
  inDoubt = false
  #resolve!: (admission: Admission) => void
  #reject!: (error: unknown) => void

  /** With `earlier`, which must have ended, this call sends further attempts of the same request. */
  constructor(take: TakeRequest, earlier?: TakeCall) {
    super()
    this.take = take
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    if (earlier === undefined) return
    this.id = earlier.id
    this.attempt = earlier.attempt
    this.unresolved = 1
  }

  override fields(): readonly unknown[] {
    return encodeRequest(QUOTA_OPS.take, { take: this.take })
  }

  override answered(code: number, fields: readonly unknown[], mark: Mark): void {
    // A denial rules out only earlier attempts.
    this.inDoubt = code !== OK && mark !== this.markOf(this.attempt)
    try {
      this.#resolve(code === OK ? admissionOf(TAKEN.decode(fields)) : denialOf(code, fields))
    } catch (error) {
      this.#reject(error)
    }
  }

  override failed(error: LeaseholdError): void {
    this.inDoubt = this.executed === 'unknown'
    this.#reject(error)
  }
}

/** A request that a take follows, whatever its result. Its denial is not counted. */
export class FollowedCall extends TakeCall {
  readonly #deps: MemberDeps

  constructor(deps: MemberDeps, take: TakeRequest) {
    super(take)
    this.#deps = deps
  }

  override fields(): readonly unknown[] {
    if (this.#deps.connections.revision < TAKE_COUNTS_REVISION) return super.fields()
    return encodeRequest(QUOTA_OPS.take, { take: this.take, retriesWithinMs: Number.MAX_SAFE_INTEGER })
  }
}

function admissionOf(reply: Taken): Admission {
  const { taken, remaining, limit, resetMs, how, nextMs, windowMs, shadow, limits, takenAtMs } = reply
  const optional = { ...(nextMs !== undefined && { nextMs }), ...(windowMs !== undefined && { windowMs }) }
  const admission = {
    admitted: true,
    taken,
    remaining,
    limit,
    resetMs,
    how,
    ...optional,
    ...(shadow && { shadow }),
  } as const
  if (limits === undefined && takenAtMs === undefined) return admission
  return { ...admission, ...(limits && { limits }), ...(takenAtMs !== undefined && { takenAtMs }) }
}

function denialOf(code: number, fields: readonly unknown[]): Admission {
  if (code !== ERRORS.QUOTA_EXCEEDED.wire) throw outcomeError(code, fields)
  const denial = EXCEEDED.decode(fields)
  const { retryAfterMs, remaining, limit, resetMs, quota, windowMs, reason, blockedMs = 0, limits } = denial
  const optional = { ...(quota !== undefined && { quota }), ...(windowMs !== undefined && { windowMs }) }
  const suspension = reason !== undefined && { reason, blockedMs }
  return {
    admitted: false,
    retryAfterMs,
    remaining,
    limit,
    resetMs,
    ...optional,
    ...suspension,
    ...(limits && { limits }),
  }
}
