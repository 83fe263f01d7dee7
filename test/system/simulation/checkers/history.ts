/**
 * Records the clients' requests and replies for the linearizability checker, which sees nothing of logs or state
 * machines. All times are true time.
 */
import type { Acquire, ClientCommand, Release, Renew, Revoke, Transfer } from '@leasehold/protocol'
import { ERRORS, OFFER, OFFERED, OK, OP, OPERATIONS } from '@leasehold/protocol'
import { grantOf } from '../../../support/replies.js'
import { checkLinearizability } from '../../linearizability/check.js'
import { pairOperations } from '../../linearizability/history.js'
import { readLines } from '../../linearizability/lines.js'
import { MODELS } from '../../linearizability/models.js'
import { type HistoryOperation, writeLines } from '../../linearizability/write-lines.js'
import type { Scheduler } from '../env/scheduler.js'

/** Replies that are not a request's outcome, because its client sends it again. */
export const RETRYABLE: ReadonlySet<number> = new Set(
  (['OVERLOADED', 'SHUTTING_DOWN', 'NO_QUORUM', 'UPGRADE_PENDING', 'OUTCOME_UNKNOWN'] as const).map(
    (code) => ERRORS[code].wire,
  ),
)

/** One request, across all its attempts. */
export interface Call {
  readonly command: ClientCommand
  readonly calledMs: number
  attempts: number
  /** When the first QUEUED reply arrived. */
  queuedMs: number | null
  cancelledMs: number | null
  /** The cluster may have skipped it for a while, because its client was disconnected or silent. */
  mayBeSkipped?: boolean
  answer: { readonly atMs: number; readonly code: number; readonly fields: readonly unknown[] } | null
}

export class ClientHistory {
  readonly #scheduler: Scheduler
  readonly #calls: Call[] = []
  readonly #reads: HistoryOperation[] = []
  /** Acquires by request token, so that a later cancellation can find them. */
  readonly #byRequest = new Map<string, Call>()

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  get operations(): number {
    return this.#calls.length + this.#reads.length
  }

  recordCall(command: ClientCommand): Call {
    const calledMs = this.#scheduler.nowMs
    const call: Call = { command, calledMs, attempts: 0, queuedMs: null, cancelledMs: null, answer: null }
    if (command.op === OP.acquire) this.#byRequest.set(requestKey(command.request!), call)
    if (command.op === OP.cancelWait) this.#byRequest.get(requestKey(command))!.cancelledMs ??= calledMs
    else this.#calls.push(call)
    return call
  }

  recordQueued(call: Call): void {
    call.queuedMs ??= this.#scheduler.nowMs
  }

  recordReply(call: Call, code: number, fields: readonly unknown[]): void {
    call.answer = { atMs: this.#scheduler.nowMs, code, fields }
  }

  /** `value` lists the tokens that were held or offered. */
  recordRead(key: string, calledMs: number, value: readonly number[]): void {
    const end = { atMs: this.#scheduler.nowMs, type: 'ok', value } as const
    this.#reads.push({ f: 'get', key, input: null, calledMs, end })
  }

  /** Returns the history in the checker's input format. */
  lines(): string {
    return writeLines([...this.#calls.flatMap(toOperations), ...this.#reads])
  }
}

const requestKey = ({ scope, key }: { scope: string; key: unknown }): string => `${scope} ${key}`

export interface HistoryVerdict {
  /** Why the history is not linearizable. Null if it is, or if the step limit was reached first. */
  readonly nonLinearizable: string | null
  /** Number of lease names in the history. */
  readonly names: number
  /** Number of lease names that got no verdict. */
  readonly undecided: number
}

/** Checks a history for linearizability, with at most `stepsMax` steps per lease name. */
export function checkHistory(lines: string, stepsMax: number): HistoryVerdict {
  const { lines: read, errors } = readLines(new TextEncoder().encode(lines))
  const paired = pairOperations(read, MODELS.lease!)
  const bad = [...errors, ...paired.errors].map(({ line, message }) => `line ${line}: ${message}`)
  const names = paired.history.byKey.size
  if (bad.length > 0) return { nonLinearizable: bad.join('\n  '), names, undecided: 0 }
  const { verdict, reasons, unknown } = checkLinearizability(MODELS.lease!, paired.history, {
    stepsMax,
    timedOut: () => false,
  })
  return {
    nonLinearizable: verdict === 'not linearizable' ? reasons.join('\n  ') : null,
    names,
    undecided: unknown.length,
  }
}

function targetsGrant(command: ClientCommand): command is Renew | Release | Transfer | Revoke {
  const ops: readonly number[] = [OP.renew, OP.release, OP.transfer, OP.revoke]
  return ops.includes(command.op)
}

function toOperations(call: Call): HistoryOperation[] {
  const { command, calledMs, answer } = call
  if (command.op === OP.acquire) return acquireToOperations(call, command)
  if (!targetsGrant(command)) return []
  const base = { key: command.name, calledMs }
  const ended = (value: unknown): HistoryOperation['end'] =>
    answer === null ? null : { atMs: answer.atMs, type: 'ok', value }
  const known = answer !== null && (answer.code === OK || answer.code === ERRORS.LEASE_LOST.wire)
  const succeeded = answer?.code === OK
  if (command.op === OP.revoke) {
    const none = answer?.code === ERRORS.LEASE_NOT_FOUND.wire
    const rejected = answer?.code === ERRORS.LIMIT_REACHED.wire
    const input = command.token === undefined ? null : { token: command.token }
    if (rejected) return [{ ...base, f: 'revoke', input, end: { atMs: answer.atMs, type: 'fail' } }]
    const end = succeeded || none ? ended(succeeded ? OPERATIONS.revoke.reply.decode(answer.fields).token : null) : null
    return [{ ...base, f: 'revoke', input, end }]
  }
  const { token } = command
  const end = known ? ended(succeeded) : null
  if (command.op === OP.release) return [{ ...base, f: 'release', input: { token }, end }]
  if (command.op === OP.transfer) {
    const rejected = answer?.code === ERRORS.NO_SUCH_WAITER.wire && call.attempts === 1
    const failed = rejected ? { atMs: answer.atMs, type: 'fail' as const } : end
    return [{ ...base, f: 'transfer', input: { token, to: command.to }, end: failed }]
  }
  // The reply carries the TTL. Without a successful reply the value does not matter.
  const ttlMs = succeeded ? grantOf(answer).ttlMs : 1
  return [{ ...base, f: 'renew', input: { token, ttlMs }, end }]
}

function acquireToOperations(call: Call, command: Acquire): HistoryOperation[] {
  const { calledMs, queuedMs, cancelledMs, answer, attempts } = call
  const { name: key, holder, ttlMs, waitMs, priority, lockDelayMs, slots = 1 } = command
  const value = acquireResult(answer)
  // The idempotency table was full, so the request was not executed.
  const full = answer?.code === ERRORS.LIMIT_REACHED.wire
  const type = full ? 'fail' : 'ok'
  const end: HistoryOperation['end'] = value === undefined && !full ? null : { atMs: answer!.atMs, type, value }
  const delay = lockDelayMs > 0 ? { lockDelayMs } : {}
  // A cancelled acquire may have been granted and released at once, like an offer, so model it as one that may wait.
  const mayExpire = end === null && cancelledMs !== null
  const wait = waitMs > 0 || mayExpire ? { waitMs: Math.max(waitMs, 1) } : {}
  const input = { ttlMs, holder, ...(slots > 1 ? { slots, priority } : {}), ...delay, ...wait }
  const token = value?.token
  const releases: HistoryOperation[] =
    cancelledMs !== null && token !== undefined
      ? [{ f: 'release', key, input: { token }, calledMs: cancelledMs, end: null }]
      : []
  // The queue position is certain only if the request was sent once, and stayed connected. Without tickets, shared
  // acquires with an unknown outcome are interchangeable, which shortens the search.
  if (queuedMs === null || attempts > 1 || call.mayBeSkipped || (slots > 1 && end === null))
    return [{ f: 'acquire', key, input, calledMs, end }, ...releases]
  const ticket = requestKey(command.request!)
  const queued = { atMs: queuedMs, type: 'ok', value: 'queued' } as const
  return [
    { f: 'acquire', key, input: { ...input, waitMs, priority, ticket }, calledMs, end: queued },
    { f: 'await', key, input: { ticket }, calledMs, end },
    ...releases,
  ]
}

/** Returns the grant, the offer, null if the lease was held, or undefined if the outcome is unknown. */
function acquireResult(
  answer: Call['answer'],
): { token: number; slot: number; claimWithinMs?: number } | null | undefined {
  if (answer?.code === ERRORS.LEASE_HELD.wire) return null
  if (answer?.code !== OK && answer?.code !== OFFERED) return undefined
  const { token, slot } = grantOf(answer)
  if (answer.code === OK) return { token, slot }
  const { claimWithinMs } = OFFER.decode(answer.fields)
  return claimWithinMs > 0 ? { token, slot, claimWithinMs } : undefined
}
