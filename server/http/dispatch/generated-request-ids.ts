/**
 * Generates request tokens for waiting acquires that have no Idempotency-Key, so that they can be canceled.
 *
 * The process acts like a client session: it has an unguessable scope, numbers its requests, and reports the lowest
 * unanswered number of each principal so that the cluster can forget earlier ones. An abandoned request counts as
 * unanswered until its cancel succeeds. Otherwise a grant that raced the cancel could no longer be found and released.
 */
import { type ClusterMs, LIMITS, OK, OP, type RequestToken } from '@leasehold/protocol'
import { type Intake, type ReplySink, RequestDispatcher } from '../../intake/index.js'
import type { Random } from '../../ports/index.js'
import { DEFAULT_LOAD_SHEDDING } from '../request/load-shedding-headers.js'

const SCOPE_BYTES = 16
/** Maximum number of failed cancels kept for retry. Beyond it, the oldest is dropped. */
const RETRY_QUEUE_MAX = 65_536
const RETRIES_PER_TICK_MAX = 256
/** The cluster rejects a request older than this as STALE, so it no longer needs a cancel. */
const FORGET_MS = LIMITS.retentionMs + 60_000

export class GeneratedRequestIds {
  readonly #intake: Intake
  readonly #deadlineMs: number
  readonly #scope: string
  /** Unanswered request numbers by principal, ascending. No set is empty. */
  readonly #unanswered = new Map<string, Set<number>>()
  /** Failed cancels, in the order of their last attempt. */
  readonly #retryQueue = new Set<CancelAttempt>()
  #lastKey = 0

  constructor(intake: Intake, random: Random, deadlineMs: number) {
    this.#intake = intake
    this.#deadlineMs = deadlineMs
    this.#scope = `m:${Buffer.from(random.bytes(SCOPE_BYTES)).toString('hex')}`
  }

  /** Returns the token for a new request, which stays unanswered until `complete` or a successful `cancel`. */
  open(principal: string, knownMs: ClusterMs): RequestToken {
    const key = ++this.#lastKey
    let unanswered = this.#unanswered.get(principal)
    if (unanswered === undefined) {
      unanswered = new Set()
      this.#unanswered.set(principal, unanswered)
    }
    unanswered.add(key)
    const [lowest = key] = unanswered
    return { scope: this.#scope, key, lowest, knownMs }
  }

  /** Marks the request as answered. */
  complete(principal: string, key: number | string): void {
    const unanswered = this.#unanswered.get(principal)
    if (unanswered === undefined) return
    unanswered.delete(key as number)
    if (unanswered.size === 0) this.#unanswered.delete(principal)
  }

  /** Cancels an abandoned request: removes it from the lease's queue, or releases a grant that raced the cancel. */
  cancel(principal: string, key: number | string): void {
    this.#send(new CancelAttempt(this, principal, key, this.#intake.clock.monotonicMs() + FORGET_MS))
  }

  /** Retries failed cancels. Called about once a second. */
  tick(): void {
    const nowMs = this.#intake.clock.monotonicMs()
    let left = RETRIES_PER_TICK_MAX
    for (const cancel of [...this.#retryQueue]) {
      if (left-- === 0) return
      this.#retryQueue.delete(cancel)
      if (cancel.forgetMs <= nowMs) this.complete(cancel.principal, cancel.key)
      else this.#send(cancel)
    }
  }

  /** Queues a failed cancel for a later `tick`. */
  scheduleRetry(cancel: CancelAttempt): void {
    const [oldest] = this.#retryQueue
    if (oldest !== undefined && this.#retryQueue.size >= RETRY_QUEUE_MAX) {
      this.#retryQueue.delete(oldest)
      this.complete(oldest.principal, oldest.key)
    }
    this.#retryQueue.add(cancel)
  }

  #send(cancel: CancelAttempt): void {
    const { principal, key } = cancel
    const dispatcher = new RequestDispatcher(this.#intake, { principal, scope: this.#scope }, cancel, { quiet: true })
    dispatcher.beginFrame()
    const header = { id: 0, bodyBytes: 0, ...DEFAULT_LOAD_SHEDDING, remainingMs: this.#deadlineMs }
    dispatcher.submit({ op: OP.cancelWait, principal, scope: this.#scope, key }, header)
    dispatcher.endFrame()
  }
}

class CancelAttempt implements ReplySink {
  readonly #ids: GeneratedRequestIds
  readonly principal: string
  readonly key: number | string
  readonly forgetMs: number

  constructor(ids: GeneratedRequestIds, principal: string, key: number | string, forgetMs: number) {
    this.#ids = ids
    this.principal = principal
    this.key = key
    this.forgetMs = forgetMs
  }

  answer(_id: number, _attempt: number, code: number): void {
    if (code === OK) this.#ids.complete(this.principal, this.key)
    else this.#ids.scheduleRetry(this)
  }

  flush(): void {}
}
