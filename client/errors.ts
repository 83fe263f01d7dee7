/**
 * The client's error classes and their factories. All codes come from the `ERRORS` table in @leasehold/protocol.
 *
 * Invariant: an error has `executed: 'no'` only if every attempt of the request was rejected, or none was sent.
 */

import type { LimitState } from '@leasehold/protocol'
import {
  ERRORS,
  type ErrorCode,
  type ErrorReason,
  type FieldPath,
  formatDuration,
  type LossReason,
  type ProblemFacts,
  ProtocolError,
  type SuspensionReason,
} from '@leasehold/protocol/core'

/**
 * Whether the cluster executed the failed request.
 *
 * - `yes`: it did, and this error is the result.
 * - `no`: every attempt was rejected or never sent. Nothing changed, and nothing will.
 * - `unknown`: an attempt was sent, and its outcome is not known.
 */
export type Executed = 'yes' | 'no' | 'unknown'

export interface ErrorDetails {
  readonly executed: Executed
  /** How long the server asked the client to wait before a retry. */
  readonly retryAfterMs?: number | undefined
  /** Overrides the default of the error code. */
  readonly retryable?: boolean
  readonly cause?: unknown
  readonly reason?: SuspensionReason | undefined
  /** As the member or a check of the arguments reported them. */
  readonly facts?: ProblemFacts | undefined
}

/**
 * The base class of the library's errors.
 *
 * Any method that contacts the cluster can throw these codes, in addition to those that it lists:
 *
 * - `INVALID_ARGUMENT` or `TOO_LARGE`: an argument is invalid.
 * - `ABORTED`: the caller's signal was aborted.
 * - `CLOSED`: the client was closed.
 * - `UNREACHABLE`, `NO_QUORUM`, `SHUTTING_DOWN` or `OUTCOME_UNKNOWN`: there was no result within the timeout.
 * - `OVERLOADED` or `LIMIT_REACHED`: the cluster or the client is at capacity.
 * - `UNAUTHENTICATED` or `FORBIDDEN`: the credential was rejected, or lacks the permission.
 * - `WRONG_CLUSTER`: all endpoints now belong to a different cluster.
 *
 * @example
 * ```ts
 * try {
 *   await client.acquire('billing/leader')
 * } catch (error) {
 *   if (!(error instanceof LeaseholdError) || !error.retryable) throw error
 *   console.log(error.code, error.executed, error.retryAfterMs)
 * }
 * ```
 */
export class LeaseholdError extends Error {
  /** The name of the error's class. */
  override readonly name: string = 'LeaseholdError'
  /** Identifies the error. Unlike the message, it is stable across versions. */
  readonly code: ErrorCode
  /** Whether the same request may succeed later. */
  readonly retryable: boolean
  /** Whether the cluster executed the request. */
  readonly executed: Executed
  /** How long to wait before a retry, if known. */
  readonly retryAfterMs?: number
  /**
   * Which case of its code this is. For `QUOTA_EXCEEDED`: `paused` or `blocked`, and absent if the tokens ran out. See
   * also {@link LeaseLostError}.
   */
  declare readonly reason?: ErrorReason | SuspensionReason | LossReason
  /** The names and numbers of the `reason`, such as the plan that a set omits. */
  declare readonly values?: Readonly<Record<string, unknown>>
  /** The path of the argument or setting that was refused. */
  declare readonly field?: FieldPath
  /** For `QUOTA_EXCEEDED`: each limit of the key, unless it has only one rate. Those that ran out are `exhausted`. */
  declare readonly limits?: readonly LimitState[]
  /** For `USAGE_DROPPED`: the earliest `endedSince` for which the report is complete. */
  declare readonly completeSince?: Date

  constructor(code: ErrorCode, detail: string | null, details: ErrorDetails) {
    const text = detail === null || detail === '' ? `${ERRORS[code].title}. ${ERRORS[code].help}` : detail
    super(text, details.cause === undefined ? undefined : { cause: details.cause })
    this.code = code
    this.retryable = details.retryable ?? details.facts?.retryable ?? ERRORS[code].retryable
    this.executed = details.executed
    if (details.retryAfterMs !== undefined && details.retryAfterMs > 0) this.retryAfterMs = details.retryAfterMs
    if (details.reason !== undefined) this.reason = details.reason
    const { facts } = details
    if (facts?.field !== undefined) this.field = facts.field
    if (facts?.reason === undefined) return
    this.reason = facts.reason
    this.values = facts.values
  }
}

const NO_SLOT = "has no slot for this request: all are taken, a holder's `slots` is smaller, or a waiter is ahead"

/** `LEASE_HELD`: the lease has another holder, or is in its lock-delay. */
export class LeaseHeldError extends LeaseholdError {
  override readonly name = 'LeaseHeldError'
  /** The name of the lease. For a worker of a pool, it is `worker ID of POOL`. */
  readonly leaseName: string
  /** The current holder, or of several the first to expire. During a lock-delay, the previous one. */
  readonly holder: string
  /** Time until the grant expires unless it is renewed, or until the lock-delay ends. */
  readonly remainingMs: number
  /** The holder's `meta` option. */
  readonly meta: string | null

  constructor(leaseName: string, holder: string, remainingMs: number, meta: string | null, slots = 1) {
    const held = `is held by ${holder} for another ${formatDuration(remainingMs)}`
    super('LEASE_HELD', `${leaseName} ${slots === 1 ? held : `${NO_SLOT}. One slot ${held}`}`, { executed: 'yes' })
    this.leaseName = leaseName
    this.holder = holder
    this.remainingMs = remainingMs
    this.meta = meta
  }
}

const LOSS_HINTS: Partial<Record<LossReason, string>> = {
  // The most common mistake is to expect background renewal.
  expired:
    "It was not renewed in the background: call ensure(), or a worker's checkIn(), as the work proceeds. A timer renews only the work of a call such as withLease() or runOnce(), without renewOnUse",
  deleted: 'Its pool was deleted',
}

/** The message of a LeaseLostError. `hint` replaces the usual one for that reason. */
export function lossMessage(leaseName: string, token: number, reason: LossReason, hint?: string | null): string {
  const help = hint ?? LOSS_HINTS[reason]
  return `the grant of ${leaseName} with token ${token} has ended: ${reason}${help === undefined ? '' : `. ${help}`}`
}

/** `LEASE_LOST`: the caller no longer holds the grant. A lost lease never becomes valid again; acquire a new one. */
export class LeaseLostError extends LeaseholdError {
  override readonly name: string = 'LeaseLostError'
  /** The name of the lease. For a worker of a pool, it is `worker ID of POOL`, and for a fence, the resource. */
  readonly leaseName: string
  /** Why the grant ended. */
  override readonly reason: LossReason
  /** The fencing token of the grant. */
  readonly token: number

  constructor(leaseName: string, token: number, reason: LossReason, executed: Executed = 'yes', detail?: string) {
    super('LEASE_LOST', detail ?? lossMessage(leaseName, token, reason), { executed })
    this.leaseName = leaseName
    this.reason = reason
    this.token = token
  }
}

/** `INVALID_ARGUMENT`: the cost exceeds the burst of the quota or of an ancestor, so waiting cannot help. */
export class NeverAdmittedError extends LeaseholdError {
  override readonly name = 'NeverAdmittedError'
  /** The number of quota tokens requested. */
  readonly cost: number
  /** The largest cost that can be admitted: the burst. */
  readonly limit: number

  constructor(detail: string, cost: number, limit: number, facts?: ProblemFacts) {
    super('INVALID_ARGUMENT', detail, { executed: 'no', facts })
    this.cost = cost
    this.limit = limit
  }
}

/** How a run of a job failed, as the cluster recorded it. */
export interface JobFailure {
  /** The holder that ran it. */
  readonly holder: string
  /** The class and code of its error, or `expired` if its holder died, `timeout`, `revoked` or `released`. */
  readonly error: string
  /** The error's message, if that holder's client has `recordErrorMessages`. */
  readonly message?: string
}

/**
 * `JOB_FAILED`: the job has failed, and nobody is running it. Its last attempt failed, or this caller has no `attempts`, or its
 * `wait` ended between two of them. `cause` is what this caller's own attempt threw, if it made one.
 */
export class JobFailedError extends LeaseholdError {
  override readonly name = 'JobFailedError'
  /** The name of the job. */
  readonly leaseName: string
  /** The last failure. Null if it is unknown, as after the job's record was deleted. */
  readonly failure: JobFailure | null

  constructor(jobName: string, failure: JobFailure | null, cause?: unknown, remedy?: string) {
    const message = failure?.message === undefined ? '' : `: ${failure.message}`
    const why = failure === null ? 'the cause is unknown' : `the last failed on ${failure.holder} with ${failure.error}`
    const detail = `no attempt of ${jobName} succeeded; ${why}${message}`
    super('JOB_FAILED', remedy === undefined ? detail : `${detail}; ${remedy}`, { executed: 'yes', cause })
    this.leaseName = jobName
    this.failure = failure
  }
}

/** A correction of a bill that the cluster has not confirmed. It may still have been applied. */
export interface LostCorrection {
  /** `cancel` is that of a take whose caller got no admission. */
  readonly kind: 'settle' | 'refund' | 'cancel'
  /** The name of the quota. */
  readonly quota: string
  /** The rate-limit key. */
  readonly key: string
  /** The actual cost of a settle, the tokens to refund, or the cost of the canceled take. */
  readonly tokens: number
}

const LOST_LISTED_MAX = 5

const describeLost = ({ kind, quota, key, tokens }: LostCorrection): string =>
  `a ${kind} of ${tokens} ${tokens === 1 ? 'token' : 'tokens'} of ${quota} for the key ${JSON.stringify(key)}`

/** `BILLING_LOST`: `close()` gave up on settles, refunds or cancels. The client is closed all the same. */
export class BillingLostError extends LeaseholdError {
  override readonly name = 'BillingLostError'
  /** Everything that was given up. The message names only the first few. */
  readonly lost: readonly LostCorrection[]

  constructor(lost: readonly LostCorrection[]) {
    const more = lost.length > LOST_LISTED_MAX ? ` and ${lost.length - LOST_LISTED_MAX} more` : ''
    const listed = lost.slice(0, LOST_LISTED_MAX).map(describeLost).join(', ') + more
    super(
      'BILLING_LOST',
      `close() gave up without a reply from the cluster, so these may be billed wrongly: ${listed}`,
      {
        executed: 'unknown',
      },
    )
    this.lost = lost
  }
}

type ErrorClass = abstract new (...args: never[]) => Error

/**
 * Makes `instanceof errorClass` match the errors of the same name from every copy of this library. A process has two
 * copies if it both imports and requires the library, or installs it through two packages. Subclasses of `errorClass`
 * keep the normal prototype check.
 */
export function brandError(errorClass: ErrorClass, name: string): void {
  const brand = Symbol.for(`leasehold.${name}`)
  Object.defineProperty(errorClass.prototype, brand, { value: true })
  Object.defineProperty(errorClass, Symbol.hasInstance, {
    value(this: unknown, error: unknown): boolean {
      if (this !== errorClass) return Function.prototype[Symbol.hasInstance].call(this as ErrorClass, error)
      return typeof error === 'object' && error !== null && brand in error
    },
  })
}

brandError(LeaseholdError, 'LeaseholdError')
brandError(LeaseHeldError, 'LeaseHeldError')
brandError(LeaseLostError, 'LeaseLostError')
brandError(JobFailedError, 'JobFailedError')
brandError(BillingLostError, 'BillingLostError')
brandError(NeverAdmittedError, 'NeverAdmittedError')

/** An argument was rejected before anything was sent. */
export function invalidArgument(detail: string): LeaseholdError {
  return new LeaseholdError('INVALID_ARGUMENT', detail, { executed: 'no' })
}

/** Runs the protocol's argument checks, and rethrows a ProtocolError as a LeaseholdError with `executed: 'no'`. */
export function checked<T>(check: () => T): T {
  try {
    return check()
  } catch (error) {
    if (!(error instanceof ProtocolError)) throw error
    throw new LeaseholdError(error.code, error.message, { executed: 'no', facts: error.facts })
  }
}

/**
 * The message for a request that may have been executed. A member's `detail` is about one attempt, and may claim that
 * nothing was executed, so it is quoted as that.
 */
export const inDoubtMessage = (detail: string): string =>
  `one attempt failed with "${detail}", but the request may have been executed`

/** An error with the code and facts of `error`, for a call that shares or continues the request that failed with it. */
export function relayedError(error: LeaseholdError, executed: Executed, prefix = ''): LeaseholdError {
  const { code, retryable, retryAfterMs, cause, reason, values, field } = error
  const facts = { reason, values, field } as ProblemFacts
  const isOutdated = error.executed === 'no' && executed === 'unknown' && code !== 'CLOSED' && code !== 'ABORTED'
  const message = prefix + (isOutdated ? inDoubtMessage(error.message) : error.message)
  return new LeaseholdError(code, message, { executed, retryable, retryAfterMs, cause, facts })
}

/** An OVERLOADED error without a stack trace. These come by the thousand, and the trace would be most of their cost. */
export function overloadedError(detail: string, details: ErrorDetails): LeaseholdError {
  const { stackTraceLimit } = Error
  // If the built-ins are frozen, Reflect.set does nothing, whereas an assignment would throw.
  Reflect.set(Error, 'stackTraceLimit', 0)
  const error = new LeaseholdError('OVERLOADED', detail, details)
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  return error
}

/** The caller's signal was aborted. */
export function abortedError(signal: AbortSignal, executed: Executed): LeaseholdError {
  return new LeaseholdError('ABORTED', null, { executed, cause: signal.reason })
}

/** The client was closed before the request was answered. */
export function closedError(executed: Executed): LeaseholdError {
  return new LeaseholdError('CLOSED', null, { executed })
}
