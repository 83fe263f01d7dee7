/**
 * Unary requests as promises, and helpers to read their replies. Acquires, renewals and releases have their own Calls.
 */

import {
  type Criticality,
  ERRORS,
  type ErrorCode,
  errorOfWire,
  type LossReason,
  OK,
  OP,
  type Op,
  type TimeFields,
} from '@leasehold/protocol/core'
import { abortedError, LeaseholdError, LeaseLostError } from '../errors.js'
import type { Clocks } from '../time/clocks.js'
import type { Mark } from '../time/validity.js'
import { onAbort } from '../util/abort.js'
import { Call } from './call.js'
import type { PendingCalls } from './pending-calls.js'
import type { Session } from './session.js'

/** What it takes to send a request. */
export interface RequestDeps {
  readonly clocks: Clocks
  readonly session: Session
  readonly calls: PendingCalls
}

export interface RequestOptions {
  readonly signal?: AbortSignal | undefined
  readonly timeoutMs: number
  /** Defaults to the client's. */
  readonly criticality?: Criticality | undefined
}

class UnaryCall<T> extends Call {
  override readonly op: Op
  override readonly needsClusterTime: boolean
  override readonly paced: boolean
  readonly #body: () => readonly unknown[]
  readonly #read: ReplyReader<T>
  readonly #resolve: (value: T) => void
  readonly #reject: (error: unknown) => void
  stopListening = () => {}

  constructor(request: RequestSpec<T>, resolve: (value: T) => void, reject: (error: unknown) => void) {
    super()
    this.op = request.op
    this.needsClusterTime = request.needsClusterTime ?? false
    this.keepAlive = request.keepAlive ?? true
    this.paced = this.keepAlive
    this.#body = request.body
    this.#read = request.read
    this.#resolve = resolve
    this.#reject = reject
  }

  override fields(): readonly unknown[] {
    return this.#body()
  }
  override answered(code: number, fields: readonly unknown[], mark: Mark): void {
    this.stopListening()
    try {
      this.#resolve(this.#read(code, fields, mark))
    } catch (error) {
      this.#reject(error)
    }
  }
  override failed(error: LeaseholdError): void {
    this.stopListening()
    this.#reject(error)
  }
}

/** Returns a reply's result, or throws. `code` is OK or an error's wire code. `mark` precedes the answered attempt. */
export type ReplyReader<T> = (code: number, fields: readonly unknown[], mark: Mark) => T

export interface RequestSpec<T> {
  readonly op: Op
  /** Called once per attempt. */
  readonly body: () => readonly unknown[]
  readonly read: ReplyReader<T>
  /** Whether the body carries a request token. */
  readonly needsClusterTime?: boolean
  /** Whether the process stays alive for the reply. True by default; false for the library's background requests. */
  readonly keepAlive?: boolean
}

/** Sends a request. Rejects with what `read` throws, ABORTED, or the error that prevented a result. */
export function sendRequest<T>(deps: RequestDeps, request: RequestSpec<T>, options: RequestOptions): Promise<T> {
  const { signal } = options
  if (signal?.aborted) return Promise.reject(abortedError(signal, 'no'))
  return new Promise((resolve, reject) => {
    const call = new UnaryCall<T>(request, resolve, reject)
    call.criticality = options.criticality ?? null
    if (signal !== undefined) {
      call.stopListening = onAbort(signal, () => {
        deps.calls.withdraw(call)
        reject(abortedError(signal, call.executed))
      })
    }
    deps.calls.submit(call, deps.clocks.monotonicMs() + options.timeoutMs)
  })
}

/**
 * Sends a write with a request token, so that the cluster executes it once however many attempts arrive, and gives each
 * the same reply. `args` are the fields that follow the request token.
 */
export function sendMutation<T>(
  deps: RequestDeps,
  { op, args, read }: { readonly op: Op; readonly args: readonly unknown[]; readonly read: ReplyReader<T> },
  options: RequestOptions,
): Promise<T> {
  const { session } = deps
  const seq = session.nextSeq()
  let knownMs: number | null = null
  const body = () => {
    // Every attempt carries the cluster time of the first one. The cluster uses it to detect stale requests.
    knownMs ??= session.knownMs() ?? 0
    return [seq, session.lowest, knownMs, ...args]
  }
  return sendRequest(deps, { op, needsClusterTime: true, body, read }, options).finally(() => session.answered(seq))
}

/** Requests the cluster time and records it in the session. */
export function fetchClusterTime(deps: RequestDeps, options: RequestOptions, keepAlive: boolean): Promise<void> {
  const read = (_: number, fields: readonly unknown[]) => deps.session.observeTime((fields as TimeFields)[0])
  return sendRequest(deps, { op: OP.time, body: () => [], read, keepAlive }, options)
}

/** A reader that parses an OK reply and throws on any other. */
export function expectOk<Fields, T>(parse: (fields: Fields) => T): ReplyReader<T> {
  return (code, fields) => {
    if (code !== OK) throw outcomeError(code, fields)
    return parse(fields as Fields)
  }
}

/** Like `expectOk`, but the result is null if the reply is the error `notFound`. */
export function okOrNull<Fields, T>(notFound: ErrorCode, parse: (fields: Fields) => T): ReplyReader<T | null> {
  const read = expectOk(parse)
  return (code, fields, mark) => (code === ERRORS[notFound].wire ? null : read(code, fields, mark))
}

/** The error for a reply that reports a definitive failure. */
export function outcomeError(code: number, fields: readonly unknown[]): LeaseholdError {
  const error = errorOfWire(code)
  const detail = typeof fields[0] === 'string' ? fields[0] : ERRORS[error].title
  return new LeaseholdError(error, detail, { executed: 'yes' })
}

/** Like `outcomeError`, for a request about a grant: LEASE_LOST becomes a LeaseLostError with its reason. */
export function grantError(leaseName: string, code: number, fields: readonly unknown[]): LeaseholdError {
  if (code !== ERRORS.LEASE_LOST.wire) return outcomeError(code, fields)
  return new LeaseLostError(leaseName, Number(fields[0]), fields[1] as LossReason)
}
