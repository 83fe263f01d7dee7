/**
 * The names of waits that their clients did not name: this process is to the cluster what a session of the library is,
 * with a scope that nobody can guess, numbers, and for each principal the lowest number that is still unanswered, so that
 * what is answered need not be remembered. Must never let that lowest pass a request that was given up before its
 * cancel is answered: a grant that raced it could no longer be found and given back.
 */
import { type ClusterMs, LIMITS, OK, OP, type RequestToken } from '@leasehold/protocol'
import { type Intake, type ReplySink, RequestDispatcher } from '../../intake/index.js'
import type { Random } from '../../ports/index.js'
import { DEFAULT_LOAD_SHEDDING } from '../request/load-shedding-headers.js'

const SCOPE_BYTES = 16
/** Cancels that were refused and are tried again; past it the oldest is forgotten. */
const RETRY_QUEUE_MAX = 65_536
/** Of them, so many are tried again at a time. */
const RETRIES_PER_TICK_MAX = 256
/** A request that is older is STALE wherever it turns up. */
const FORGET_MS = LIMITS.retentionMs + 60_000

export class GeneratedRequestIds {
  readonly #intake: Intake
  readonly #deadlineMs: number
  readonly #scope: string
  /** Of each principal that has any, in rising order. */
  readonly #unanswered = new Map<string, Set<number>>()
  /** Cancels that were refused, in the order of their last attempts. */
  readonly #owed = new Set<CancelAttempt>()
  #last = 0

  constructor(intake: Intake, random: Random, deadlineMs: number) {
    this.#intake = intake
    this.#deadlineMs = deadlineMs
    this.#scope = `m:${Buffer.from(random.bytes(SCOPE_BYTES)).toString('hex')}`
  }

  /** Names a request that is handed in now. It is unanswered until one of the two below is called for it. */
  open(principal: string, knownMs: ClusterMs): RequestToken {
    const key = ++this.#last
    let unanswered = this.#unanswered.get(principal)
    if (unanswered === undefined) {
      unanswered = new Set()
      this.#unanswered.set(principal, unanswered)
    }
    unanswered.add(key)
    const [lowest = key] = unanswered
    return { scope: this.#scope, key, lowest, knownMs }
  }

  /** The request has its outcome. */
  complete(principal: string, key: number | string): void {
    const unanswered = this.#unanswered.get(principal)
    if (unanswered === undefined) return
    unanswered.delete(key as number)
    if (unanswered.size === 0) this.#unanswered.delete(principal)
  }

  /** Nobody waits for its outcome any more: it leaves the queue, and gives back a grant that raced it. */
  cancel(principal: string, key: number | string): void {
    this.#send(new CancelAttempt(this, principal, key, this.#intake.clock.monotonicMs() + FORGET_MS))
  }

  /** Tries again what was refused. Called about once a second. */
  tick(): void {
    const nowMs = this.#intake.clock.monotonicMs()
    let left = RETRIES_PER_TICK_MAX
    for (const cancel of [...this.#owed]) {
      if (left-- === 0) return
      this.#owed.delete(cancel)
      if (cancel.forgetMs <= nowMs) this.complete(cancel.principal, cancel.key)
      else this.#send(cancel)
    }
  }

  /** For its cancels. */
  scheduleRetry(cancel: CancelAttempt): void {
    const [oldest] = this.#owed
    if (oldest !== undefined && this.#owed.size >= RETRY_QUEUE_MAX) {
      this.#owed.delete(oldest)
      this.complete(oldest.principal, oldest.key)
    }
    this.#owed.add(cancel)
  }

  #send(cancel: CancelAttempt): void {
    const { principal, key } = cancel
    const dispatcher = new RequestDispatcher(this.#intake, { principal, scope: this.#scope }, cancel, { quiet: true })
    dispatcher.beginFrame()
    const header = { id: 0, bodyBytes: 0, ...DEFAULT_LOAD_SHEDDING, remainingMs: this.#deadlineMs }
    dispatcher.submitCommand({ op: OP.cancelWait, principal, scope: this.#scope, key }, header)
    dispatcher.endFrame()
  }
}

class CancelAttempt implements ReplySink {
  readonly #all: GeneratedRequestIds
  readonly principal: string
  readonly key: number | string
  readonly forgetMs: number

  constructor(ids: GeneratedRequestIds, principal: string, key: number | string, forgetMs: number) {
    this.#all = ids
    this.principal = principal
    this.key = key
    this.forgetMs = forgetMs
  }

  answer(_id: number, _attempt: number, code: number): void {
    if (code === OK) this.#all.complete(this.principal, this.key)
    else this.#all.scheduleRetry(this)
  }

  flush(): void {}
}
