/**
 * The errors of the library: one class, and two that carry more. `code` is of the one table in @leasehold/protocol.
 * Never says `executed: 'no'` unless every attempt of the request was refused, or none was sent.
 */

import { ERRORS, type ErrorCode, type LossReason, ProtocolError } from '@leasehold/protocol/core'

/**
 * Whether the cluster executed the request. `yes`: it did, and this error is its outcome. `no`: every attempt was
 * refused or never left this process, so nothing was changed and nothing will be. `unknown`: an attempt was sent whose
 * fate is not known.
 */
export type Executed = 'yes' | 'no' | 'unknown'

export interface ErrorDetails {
  readonly executed: Executed
  /** Milliseconds after which the server would like to be asked again. */
  readonly retryAfterMs?: number | undefined
  /** Where it is not what its code usually is. */
  readonly retryable?: boolean
  readonly cause?: unknown
}

/** Everything that this library throws. `retryable`: the same request may succeed later without change. */
export class LeaseholdError extends Error {
  override readonly name: string = 'LeaseholdError'
  readonly code: ErrorCode
  readonly retryable: boolean
  readonly executed: Executed
  readonly retryAfterMs?: number

  constructor(code: ErrorCode, detail: string | null, details: ErrorDetails) {
    const text = detail === null || detail === '' ? `${ERRORS[code].title}. ${ERRORS[code].help}` : detail
    super(text, details.cause === undefined ? undefined : { cause: details.cause })
    this.code = code
    this.retryable = details.retryable ?? ERRORS[code].retryable
    this.executed = details.executed
    if (details.retryAfterMs !== undefined && details.retryAfterMs > 0) this.retryAfterMs = details.retryAfterMs
  }
}

/** Somebody else has the name. During a lock-delay `holder` is the last one, and remainingMs lasts until it is over. */
export class LeaseHeldError extends LeaseholdError {
  override readonly name = 'LeaseHeldError'
  readonly holder: string
  readonly remainingMs: number
  readonly meta: string | null

  constructor(leaseName: string, holder: string, remainingMs: number, meta: string | null) {
    super('LEASE_HELD', `${leaseName} is held by ${holder} for another ${remainingMs} ms`, { executed: 'yes' })
    this.holder = holder
    this.remainingMs = remainingMs
    this.meta = meta
  }
}

const LOSS_HINTS: Partial<Record<LossReason, string>> = {
  // What newcomers miss most: nothing renews it beside the work.
  expired: '. It lasts for its ttl unless the work renews it: see ensure()',
  deleted: '. Its pool was deleted',
}

/** The grant is no longer the caller's; `reason` says why. The object that threw it never comes back to life. */
export class LeaseLostError extends LeaseholdError {
  override readonly name: string = 'LeaseLostError'
  readonly reason: LossReason
  readonly token: number

  constructor(leaseName: string, token: number, reason: LossReason, executed: Executed = 'yes', detail?: string) {
    const text = `the grant of ${leaseName} with token ${token} has ended: ${reason}`
    super('LEASE_LOST', detail ?? text + (LOSS_HINTS[reason] ?? ''), { executed })
    this.reason = reason
    this.token = token
  }
}

/** More tokens were asked for than the quota, or one above it, can ever admit at once. */
export class NeverAdmittedError extends LeaseholdError {
  override readonly name = 'NeverAdmittedError'
  readonly cost: number
  /** The most that is admitted at once: the burst. */
  readonly limit: number

  constructor(detail: string, cost: number, limit: number) {
    super('INVALID_ARGUMENT', detail, { executed: 'no' })
    this.cost = cost
    this.limit = limit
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
brandError(NeverAdmittedError, 'NeverAdmittedError')

/** An argument was rejected before anything was sent. */
export function invalidArgument(detail: string): LeaseholdError {
  return new LeaseholdError('INVALID_ARGUMENT', detail, { executed: 'no' })
}

/** What checks of arguments say, or what they refuse as an error of this library. Nothing was sent. */
export function checked<T>(check: () => T): T {
  try {
    return check()
  } catch (error) {
    if (!(error instanceof ProtocolError)) throw error
    throw new LeaseholdError(error.code, error.message, { executed: 'no' })
  }
}

/** These come by the ten thousand, and a stack trace would be most of what each costs. */
export function overloadedError(detail: string, details: ErrorDetails): LeaseholdError {
  const { stackTraceLimit } = Error
  // Where the built-in objects are frozen, this changes nothing, and an assignment would throw.
  Reflect.set(Error, 'stackTraceLimit', 0)
  const error = new LeaseholdError('OVERLOADED', detail, details)
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  return error
}

/** The caller's signal has fired. */
export function abortedError(signal: AbortSignal, executed: Executed): LeaseholdError {
  return new LeaseholdError('ABORTED', null, { executed, cause: signal.reason })
}

/** The client was closed before the request was answered. */
export function closedError(executed: Executed): LeaseholdError {
  return new LeaseholdError('CLOSED', null, { executed })
}
