/**
 * The takes of this process that wait for one key of a per-key quota, served in arrival order. The oldest waits in the
 * key's queue on the cluster, which orders the takes of all processes by age.
 *
 * Invariant: at most one take request is in flight. While the last reply shows tokens, it covers as many takes as fit
 * and does not wait, so a busy key is not limited to one take per round trip. Otherwise it is the oldest take alone,
 * and waits. A member that cannot wait is polled. Tokens that arrive for a take that has ended are refunded.
 * A request that may have charged an allowance is repeated under its own ID, so that it is charged once.
 *
 * A take that an allowance denies may wait for weeks. It moves to a queue for its plan and cost, and lets others pass.
 */

import { LIMITS, TAKE, TAKE_WAIT_MS_MAX, TAKE_WAIT_MS_MIN, takeItem } from '@leasehold/protocol'
import { abortedError, LeaseholdError } from '../errors.js'
import { STATE } from '../rpc/call.js'
import type { RequestOptions } from '../rpc/request.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { onAbort } from '../util/abort.js'
import { NO_CONTEXT } from '../util/context.js'
import { CURRENT_MS } from './exhaustion-cache.js'
import { adjustKey } from './key-adjustments.js'
import { chargedTokens, sendTake, type TakeDeps } from './key-requests.js'
import { canWait, KeyTakeCall } from './key-take-call.js'
import { exceededError, unreachableError } from './results.js'
import { type Queued, TakeQueue, type TakeRequest } from './take-queue.js'
import type { Admission } from './types.js'

/** A member counts as unavailable if a request has no reply for this long. Also the backoff after a failed request. */
const UNAVAILABLE_MS = 500

export interface KeyQueueDeps extends TakeDeps {
  readonly wheel: TimerWheel
  readonly connections: ConnectionManager
}

/** What a take asks of its key. */
export interface KeyCost {
  readonly tokens: number
  readonly upTo: boolean
  readonly plan: string | undefined
}

/** The part of KeyQueues that a queue uses. */
export interface KeyQueueOwner {
  readonly quota: string
  readonly denials: { count(key: string, plan: string | undefined): void }
  /** The longest time between polls, because a key may be unblocked, refunded or reset at any moment. */
  readonly pollMs: number
  /** No request is sent before then: this process has asked for a pause, which the member may not know of yet. */
  readonly heldUntilMs: number
  /** Called when the queue has neither takes nor a request in flight. */
  idle(queue: KeyQueue): void
  /** The queue of the key's takes with this plan and cost that wait for an allowance. */
  deferredQueue(key: string, cost: KeyCost): KeyQueue
}

interface KeyTake extends TakeRequest<Admission>, KeyCost {
  readonly sinceMs: number
  /** Moves it to the owner's `deferredQueue`. */
  readonly defer: (nowMs: number) => void
}
type Rejection = Extract<Admission, { admitted: false }>

/** The last reply, and the plan and smallest cost that it applies to. */
interface Reply {
  readonly admission: Admission
  readonly plan: string | undefined
  readonly least: number
  readonly atMs: number
}

/** A request, and the takes that it covers, oldest first. */
interface Request {
  readonly call: KeyTakeCall
  readonly batch: readonly Queued<KeyTake>[]
}

const isWaiting = ({ waiting }: Queued<KeyTake>): boolean => waiting

/** Whether the error is the cluster's decision about a request. Any other leaves the request undecided. */
const isResult = ({ code, retryable }: LeaseholdError): boolean =>
  code === 'QUOTA_EXCEEDED' || !(retryable || code === 'ABORTED' || code === 'CLOSED')

/** A cost above an allowance fits no window, and would block the takes behind it forever. */
function isHopeless({ least, timeout }: Queued<KeyTake>, { retryAfterMs, limits }: Rejection, nowMs: number): boolean {
  if (timeout.deadlineMs <= nowMs + retryAfterMs) return true
  return limits?.some(({ kind, limit, exhausted }) => kind === 'allowance' && exhausted && limit < least) === true
}

const lacksAllowance = ({ limits }: Rejection): boolean =>
  limits?.some(({ kind, exhausted }) => kind === 'allowance' && exhausted) === true

export class KeyQueue {
  readonly key: string
  /** The plan and cost of all its takes, or null for the key's main queue. */
  readonly deferred: string | null
  readonly #deps: KeyQueueDeps
  readonly #owner: KeyQueueOwner
  readonly #waiting = new TakeQueue<KeyTake>()
  readonly #alarm = new Alarm(() => this.#advance())
  #inFlight: Request | null = null
  /** A request that failed, but may have been charged. The next one continues it. */
  #inDoubt: Request | null = null
  /** A take that the member did not let wait. It asks again when the next poll is due. */
  #polling: KeyTake | null = null
  /** The take that the last request was sent for. If it is rejected, the member has counted that. */
  #asked: KeyTake | null = null
  #peeking = false
  #sentMs = 0
  #reply: Reply | null = null
  /** Whether a member has rejected a take as invalid, which shows that it is reachable. */
  #sawInvalid = false
  /** Why the last request failed, or null if it was answered. */
  #lastError: LeaseholdError | null = null
  #backoffUntilMs = 0
  /** The last reply, or the one in flight, is known to be out of date. */
  #woken = false

  constructor(deps: KeyQueueDeps, owner: KeyQueueOwner, key: string, deferred: string | null) {
    this.#deps = deps
    this.#owner = owner
    this.key = key
    this.deferred = deferred
  }

  get size(): number {
    return this.#waiting.size
  }

  /** Resolves with the admission, or with a rejection once the tokens cannot arrive in time. */
  add(cost: KeyCost, options: RequestOptions, sinceMs = this.#deps.clocks.monotonicMs()): Promise<Admission> {
    const { signal, timeoutMs, criticality } = options
    return new Promise((resolve, reject) => {
      const { clocks, wheel } = this.#deps
      const leaving =
        <T>(settle: (value: T) => void) =>
        (value: T) => {
          stop()
          wheel.clear(take.timeout)
          this.#waiting.remove(take)
          settle(value)
        }
      const least = cost.upTo ? 1 : cost.tokens
      const request = {
        ...cost,
        least,
        sinceMs,
        criticality: criticality ?? null,
        done: leaving((admission: Admission) => {
          if (!admission.admitted && take !== this.#asked) this.#owner.denials.count(this.key, cost.plan)
          resolve(admission)
        }),
        defer: leaving((nowMs: number) => {
          const rest = { ...options, timeoutMs: deadlineMs - nowMs }
          resolve(this.#owner.deferredQueue(this.key, cost).add(cost, rest, sinceMs))
        }),
        failed: leaving((error: LeaseholdError) => reject(this.#errorFor(take, error))),
      }
      const take: Queued<KeyTake> = this.#waiting.add(request, this.#timedOut)
      const stop = onAbort(signal, () => {
        take.failed(abortedError(signal!, 'no'))
        this.#advanceSoon()
      })
      wheel.start(take.timeout, timeoutMs)
      const { deadlineMs } = take.timeout
      this.#rejectHopeless(clocks.monotonicMs())
      this.#peekFor(take)
      this.#advance()
    })
  }

  /** Asks again without waiting for the next poll. */
  wake(): void {
    this.#woken = true
    // The leader serves its queue at once after a refund or reset, but notices the end of a pause or block later.
    const admission = this.#reply?.admission
    if (admission?.admitted === false && admission.reason !== undefined && this.#inFlight?.call.waits)
      this.#inFlight.call.cancel()
    this.#advance()
  }

  failAll(error: LeaseholdError): void {
    while (this.#waiting.first !== null) this.#waiting.first.failed(error)
    this.#advance()
  }

  /** Sends the next request, or sets the alarm for it. */
  #advance(): void {
    const { connections, wheel } = this.#deps
    const nowMs = wheel.checkStall()
    const { first } = this.#waiting
    wheel.clear(this.#alarm)
    if (this.#inDoubt?.batch.some(isWaiting) === false) {
      this.#deps.abandonedTakes.add(this.#inDoubt.call)
      this.#inDoubt = null
    }
    if (this.#inFlight !== null) {
      const { call, batch } = this.#inFlight
      // A request that can still be answered stays in flight, so that its tokens can be refunded.
      const isNeedless = first === null && (!connections.open || call.executed === 'no')
      if (call.waits ? !batch[0]!.waiting || this.#owner.heldUntilMs > nowMs : isNeedless) call.cancel()
    } else if (first === null) this.#owner.idle(this)
    else {
      const pollMs = first === this.#polling || !canWait(this.#deps) ? this.#nextPollMs(first) : 0
      const dueMs = Math.max(this.#owner.heldUntilMs, this.#backoffUntilMs, pollMs)
      if (dueMs > nowMs) wheel.set(this.#alarm, dueMs)
      else NO_CONTEXT.runInAsyncScope(() => this.#send(this.#inDoubt?.batch ?? this.#batch(first), nowMs))
    }
  }

  /** Called after a take has left. Deferred, because the same signal or deadline may end the next takes. */
  #advanceSoon(): void {
    if (this.#waiting.size === 0) this.#advance()
    else this.#deps.wheel.set(this.#alarm, 0)
  }

  #nextPollMs(first: Queued<KeyTake>): number {
    const reply = this.#reply
    if (reply === null || this.#woken || this.#room(first) >= first.least) return 0
    const { admission, atMs } = reply
    let waitMs = 0
    if (!admission.admitted) waitMs = this.#rejectionOf(first, atMs)?.retryAfterMs ?? 0
    else if (reply.plan === first.plan) waitMs = (first.least - admission.remaining) * (admission.nextMs ?? 0)
    // A take is rejected early only on a current reply, and never on the estimate that follows an admission.
    return atMs + waitMs >= first.timeout.deadlineMs ? 0 : atMs + Math.min(waitMs, this.#owner.pollMs)
  }

  /** How many tokens one request for this take can expect, according to the last reply. */
  #room({ plan }: KeyTake): number {
    if (this.#reply === null || this.#reply.plan !== plan) return 0
    const { admission } = this.#reply
    if (admission.admitted) {
      const isEnforced = admission.how === 'key' || admission.how === 'exact'
      return Math.min(isEnforced ? admission.remaining : admission.limit, LIMITS.quotaTokensMax)
    }
    return Math.min(admission.remaining, this.#reply.least - 1)
  }

  #batch(first: Queued<KeyTake>): Queued<KeyTake>[] {
    const batch = [first]
    let room = first.upTo ? 0 : this.#room(first) - first.tokens
    for (let take = first.newer; take !== null && take.tokens <= room; take = take.newer) {
      if (take.upTo || take.plan !== first.plan) break
      batch.push(take)
      room -= take.tokens
    }
    return batch
  }

  #send(batch: readonly Queued<KeyTake>[], nowMs: number): void {
    const first = batch[0]!
    const { plan, upTo, least, sinceMs, timeout } = first
    const cost = batch.reduce((sum, take) => sum + take.tokens, 0)
    // Waiting needs a reply from which the other takes can learn why they time out.
    const waits = this.#reply !== null && this.#lastError === null && !this.#woken && this.#room(first) < least
    const leftMs = Math.min(Math.ceil(timeout.deadlineMs - nowMs), TAKE_WAIT_MS_MAX)
    const take = { mode: upTo ? TAKE.upTo : TAKE.all, items: [takeItem(this.#owner.quota, cost, this.key, plan)] }
    const waitMs = Math.max(TAKE_WAIT_MS_MIN, waits ? leftMs : 0)
    const call = new KeyTakeCall(this.#deps, take, sinceMs, waitMs, this.#inDoubt?.call)
    this.#inFlight = { call, batch }
    this.#inDoubt = null
    this.#asked = first
    this.#sentMs = nowMs
    this.#woken = false
    call.criticality = this.#waiting.criticality
    call.takeDeadlineMs = timeout.deadlineMs
    call.submit()
    void call.result
      .then(
        (admission) => this.#answered(batch, admission, upTo ? 1 : cost),
        (error: LeaseholdError) => this.#failed(batch, error),
      )
      .then(() => {
        this.#inFlight = null
        this.#advance()
      })
  }

  #answered(batch: readonly Queued<KeyTake>[], admission: Admission, least: number): void {
    const nowMs = this.#deps.wheel.checkStall()
    this.#reply = { admission, plan: batch[0]!.plan, least, atMs: nowMs }
    this.#lastError = null
    const { call } = this.#inFlight!
    this.#deps.abandonedTakes.observe(call.take, admission)
    this.#deps.abandonedTakes.add(call)
    if (call.waits) {
      // The reply to a wait is up to date, whatever happened since it was sent.
      this.#woken = false
      if (!admission.admitted) this.#polling = batch[0]!
    }
    if (!admission.admitted) {
      this.#rejectHopeless(nowMs)
      return
    }
    let rest = admission.taken
    let unused = 0
    for (const take of batch) {
      const taken = Math.min(take.tokens, rest)
      rest -= taken
      if (take.waiting)
        take.done({ ...admission, taken, remaining: Math.min(admission.limit, admission.remaining + rest) })
      else unused += taken
    }
    if (unused > 0 && chargedTokens(admission) > 0) this.#refund(unused, batch[0]!.plan, admission.takenAtMs)
  }

  /** A refund that fails leaves the tokens charged, which errs on the side of the limit. */
  #refund(tokens: number, plan: string | undefined, takenAtMs: number | undefined): void {
    const deps = this.#deps
    const refund = { quota: this.#owner.quota, key: this.key, tokens: -tokens, plan, takenAtMs }
    const refunded =
      takenAtMs === undefined
        ? adjustKey(deps, refund, { timeoutMs: deps.timeoutMs }).catch(() => false)
        : deps.abandonedTakes.refund({ ...refund, takenAtMs })
    void refunded.then((done) => done && this.size > 0 && this.wake())
  }

  /**
   * A take that leaves while its request is unanswered may be charged, until that is refunded. That includes a request
   * that has not been executed yet, because it is withdrawn at once only if the queue is empty.
   */
  #errorFor(take: Queued<KeyTake>, error: LeaseholdError): LeaseholdError {
    const { call, batch } = this.#inDoubt ?? this.#inFlight ?? {}
    if (error.executed !== 'no' || isResult(error) || call === undefined) return error
    const continues = call.state !== STATE.idle && this.#waiting.size > 0 && error.code !== 'CLOSED'
    if (call.executed !== 'unknown' && !continues) return error
    if (this.#deps.abandonedTakes.isCounted(this.#owner.quota) === false || !batch!.includes(take)) return error
    const { code, message, retryAfterMs, retryable, cause } = error
    return new LeaseholdError(code, message, { executed: 'unknown', retryAfterMs, retryable, cause })
  }

  #failed(batch: readonly Queued<KeyTake>[], error: LeaseholdError): void {
    const { abandonedTakes } = this.#deps
    const { call } = this.#inFlight!
    const isRepeated = error.retryable || error.code === 'ABORTED'
    if (isRepeated && abandonedTakes.concerns(call)) this.#inDoubt = this.#inFlight
    else abandonedTakes.add(call)
    if (error.code === 'ABORTED') return
    if (error.code === 'INVALID_ARGUMENT') {
      // It concerns one cost or plan. The burst may have been lowered, so a batch is retried one take at a time.
      this.#sawInvalid = true
      this.#lastError = null
      if (batch.length > 1) this.#reply = null
      else if (batch[0]!.waiting) batch[0]!.failed(error)
    } else if (error.code === 'LIMIT_REACHED' && call.waits) {
      // The member has no room for another waiter, but still decides a take that does not wait.
      this.#backoffUntilMs = this.#nextPollMs(batch[0]!)
      this.#woken = true
    } else if (error.retryable && error.code !== 'CLOSED') {
      this.#lastError = error
      this.#backoffUntilMs = this.#deps.clocks.monotonicMs() + Math.max(UNAVAILABLE_MS, error.retryAfterMs ?? 0)
    } else this.failAll(error)
  }

  /** The last reply with the time that is left of it, if it is a rejection that applies to this take. */
  #rejectionOf({ plan, least }: KeyTake, nowMs: number): Rejection | null {
    const reply = this.#reply
    if (reply === null || reply.admission.admitted || this.#woken) return null
    if (reply.admission.reason === undefined && (plan !== reply.plan || least < reply.least)) return null
    const retryAfterMs = Math.ceil(reply.atMs + reply.admission.retryAfterMs - nowMs)
    return retryAfterMs > 0 ? { ...reply.admission, retryAfterMs } : null
  }

  /** Rejects the new and the oldest takes if a current reply shows that they cannot succeed in time, or defers them. */
  #rejectHopeless(nowMs: number): void {
    if (this.#reply?.admission.admitted !== false || nowMs - this.#reply.atMs >= CURRENT_MS) return
    const waiting = this.#waiting
    const rejectIfLate = (take: Queued<KeyTake>): boolean => {
      const rejection = this.#rejectionOf(take, nowMs)
      if (rejection === null || !isHopeless(take, rejection, nowMs)) return false
      take.done(rejection)
      return true
    }
    for (let take = waiting.takeUnchecked(); take !== null; take = waiting.takeUnchecked()) rejectIfLate(take)
    for (let { first } = waiting; first !== null; first = waiting.first) {
      if (rejectIfLate(first)) continue
      const rejection = this.deferred === null ? this.#rejectionOf(first, nowMs) : null
      if (rejection === null || !lacksAllowance(rejection)) return
      first.defer(nowMs)
    }
  }

  /** Rejects a take early if it must miss its deadline. While an older take waits, no other reply would show that. */
  #peekFor(take: Queued<KeyTake>): void {
    const { call, batch } = this.#inFlight ?? {}
    const first = batch?.[0]
    if (this.#peeking || !take.waiting || !call?.waits || take.timeout.deadlineMs >= first!.timeout.deadlineMs) return
    const { clocks, timeoutMs } = this.#deps
    const { least: cost, plan } = take
    this.#peeking = true
    void sendTake(this.#deps, TAKE.peek, [{ quota: this.#owner.quota, key: this.key, cost, plan }], { timeoutMs })
      .catch(() => null)
      .then((reply) => {
        this.#peeking = false
        if (reply?.admitted !== false) return
        const nowMs = clocks.monotonicMs()
        for (let next: Queued<KeyTake> | null = take; next !== null; next = next.newer)
          if (next.waiting && next.plan === plan && next.least >= cost && isHopeless(next, reply, nowMs))
            next.done(reply)
        this.#advance()
      })
  }

  /** Rejects the take if the member is answering, since the key was then short of tokens. Otherwise it fails. */
  readonly #timedOut = (take: Queued<KeyTake>, nowMs: number): void => {
    const rejection = this.#rejectionOf(take, nowMs)
    const isOverdue = this.#inFlight?.call.isQueued === false && nowMs - this.#sentMs >= UNAVAILABLE_MS
    const isAnswering = this.#lastError === null && !isOverdue
    const admission = this.#reply?.admission
    const isShort = this.#room(this.#waiting.first!) < this.#waiting.tokens
    const call = this.#inFlight?.call
    if (rejection !== null) take.done(rejection)
    // The call is still retrying, but this must not look like an outage either.
    else if (call?.rejection?.code === 'LIMIT_REACHED' && !call.waits) take.failed(this.#deps.calls.errorOf(call))
    else if (admission !== undefined && isShort && isAnswering) {
      const { limit, resetMs, windowMs } = admission
      const retryAfterMs = (admission.admitted ? admission.nextMs : admission.retryAfterMs) ?? resetMs
      const limits = admission.limits?.map((one) => ({ ...one, exhausted: one.remaining < this.#waiting.tokens }))
      const optional = { ...(windowMs !== undefined && { windowMs }), ...(limits && { limits }) }
      take.done({ admitted: false, retryAfterMs, remaining: 0, limit, resetMs, quota: this.#owner.quota, ...optional })
    } else if (this.#sawInvalid && isAnswering) {
      // A backlog of invalid takes must not look like an outage, which a caller may answer by failing open.
      take.failed(exceededError(this.#owner.quota, UNAVAILABLE_MS))
    } else take.failed(this.#lastError ?? unreachableError(this.#owner.quota))
    this.#advanceSoon()
  }
}
