/** A request with one answer, as a promise: everything but acquires, renewals, cancels and watches. */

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
import { aborted, LeaseholdError, LeaseLostError } from '../errors.js'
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

export interface AskOptions {
  readonly signal?: AbortSignal | undefined
  readonly timeoutMs: number
  /** The client's, where it is left out. */
  readonly criticality?: Criticality | undefined
}

class Ask<T> extends Call {
  override readonly op: Op
  override readonly timed: boolean
  override readonly deferrable: boolean
  readonly #body: () => readonly unknown[]
  readonly #read: ReplyReader<T>
  readonly #resolve: (value: T) => void
  readonly #reject: (error: unknown) => void
  stopListening = () => {}

  constructor(request: Request<T>, resolve: (value: T) => void, reject: (error: unknown) => void) {
    super()
    this.op = request.op
    this.timed = request.timed ?? false
    this.holds = request.holds ?? true
    this.deferrable = this.holds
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

/** Turns a reply into a result, or throws. `code` is OK or an error's wire code. `mark` precedes the answered attempt. */
export type ReplyReader<T> = (code: number, fields: readonly unknown[], mark: Mark) => T

export interface Request<T> {
  readonly op: Op
  /** Called once per attempt. */
  readonly body: () => readonly unknown[]
  readonly read: ReplyReader<T>
  /** Carries a request token. */
  readonly timed?: boolean
  /** Whether the process stays alive for the answer; by default it does. */
  readonly holds?: boolean
}

/** Sends the request; rejects with what `read` throws, ABORTED, or a LeaseholdError of the transport. */
export function ask<T>(deps: RequestDeps, request: Request<T>, options: AskOptions): Promise<T> {
  const { signal } = options
  if (signal?.aborted) return Promise.reject(aborted(signal, 'no'))
  return new Promise((resolve, reject) => {
    const call = new Ask<T>(request, resolve, reject)
    call.criticality = options.criticality ?? null
    if (signal !== undefined) {
      call.stopListening = onAbort(signal, () => {
        deps.calls.withdraw(call)
        reject(aborted(signal, call.executed))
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
  options: AskOptions,
): Promise<T> {
  const { session } = deps
  const seq = session.open()
  let knownMs: number | null = null
  const body = () => {
    // Every attempt carries the cluster time of the first one. The cluster uses it to detect stale requests.
    knownMs ??= session.knownMs() ?? 0
    return [seq, session.lowest, knownMs, ...args]
  }
  return ask(deps, { op, timed: true, body, read }, options).finally(() => session.answered(seq))
}

/** Requests the cluster time and records it in the session. */
export function fetchClusterTime(deps: RequestDeps, options: AskOptions, holds: boolean): Promise<void> {
  const read = (_: number, fields: readonly unknown[]) => deps.session.learn((fields as TimeFields)[0])
  return ask(deps, { op: OP.time, body: () => [], read, holds }, options)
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

/** For requests about one grant: LEASE_LOST with its reason, or any other outcome. */
export function grantError(leaseName: string, code: number, fields: readonly unknown[]): LeaseholdError {
  if (code !== ERRORS.LEASE_LOST.wire) return outcomeError(code, fields)
  return new LeaseLostError(leaseName, Number(fields[0]), fields[1] as LossReason)
}
