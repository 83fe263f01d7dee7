/**
 * The checks in flight on one connection. Like a session, a connection has one dispatcher, which applies admission
 * control and roles, and counts each request. Every check gets exactly one response, within its rule's timeout.
 *
 * A take that is in the log cannot be withdrawn. If it is counted after its check has failed or its connection has
 * closed, it is abandoned: the proxy has rejected the request, or repeated the check at another member. README.md in
 * this folder explains when that leads to a refund.
 */
import type { ServerResponse } from 'node:http'
import { CRITICALITY, ERRORS, OP, periodsOf, TAKE, type TakeRequest, USAGE_RECORD_FORMAT } from '@leasehold/protocol'
import {
  type Admission,
  type AuthContext,
  type Denial,
  type Intake,
  type ReplySink,
  RequestDispatcher,
} from '../intake/index.js'
import type { Outcomes } from './outcomes.js'
import type { Rule } from './rule.js'

interface Check {
  readonly response: ServerResponse
  readonly rule: Rule
  /** The keys to try in order, until one is not denied. Null is the key of a shared quota. */
  readonly keys: readonly (string | null)[]
  /** The index of the key of `take`. */
  readonly at: number
  readonly take: TakeRequest
  /** When its timeout ends, on the monotonic clock. */
  readonly dueMs: number
  /** Null during the dispatch, in which most checks are decided. */
  cancelTimer: (() => void) | null
}

const hasNextKey = ({ keys, at }: Check): boolean => at < keys.length - 1

export class GatewayConnection implements ReplySink {
  /** Whether the other end is in `--trusted-proxies`. */
  readonly isTrustedProxy: boolean
  readonly #intake: Intake
  readonly #outcomes: Outcomes
  readonly #dispatcher: RequestDispatcher
  readonly #checks = new Map<number, Check>()
  /** Unanswered takes from quotas with allowances, whose checks have ended without admitting the request. */
  readonly #abandoned = new Map<number, TakeRequest>()
  #lastId = 0
  #isClosed = false

  constructor(intake: Intake, auth: AuthContext, outcomes: Outcomes, isTrustedProxy: boolean) {
    this.isTrustedProxy = isTrustedProxy
    this.#intake = intake
    this.#outcomes = outcomes
    const { principal } = auth
    this.#dispatcher = new RequestDispatcher(intake, { principal, scope: `p:${principal}` }, this, { auth })
  }

  /** Takes from the first of `keys` that has tokens, beginning at the index `at`. */
  check(rule: Rule, keys: Check['keys'], response: ServerResponse, idempotencyKey?: string, at = 0): void {
    const { timeoutMs } = rule
    const id = ++this.#lastId
    const { clock } = this.#intake
    const take = this.#takeOf(rule, keys, at, idempotencyKey)
    const check: Check = { response, rule, keys, at, take, dueMs: clock.monotonicMs() + timeoutMs, cancelTimer: null }
    this.#checks.set(id, check)
    const header = { id, attempt: 1, remainingMs: timeoutMs, bodyBytes: 0, criticality: CRITICALITY.default }
    this.#dispatcher.beginFrame()
    this.#dispatcher.submit({ op: OP.take, take }, header)
    this.#dispatcher.endFrame()
    if (!this.#checks.has(id)) return
    // After a stall of this process, the decision may already be in a socket's buffer.
    check.cancelTimer = clock.after(timeoutMs, () => clock.soon(() => this.#timeOut(id)))
  }

  decided(id: number, decision: Admission | Denial): void {
    const check = this.#remove(id)
    if (check === undefined)
      this.#answerAbandoned(id, decision.outcome === 'admitted' ? decision.reply.takenAtMs : undefined)
    else if (hasNextKey(check) && decision.outcome === 'denied') this.#tryNextKey(check)
    else this.#outcomes.decided(check.response, check.rule, decision)
  }

  /** Receives the checks that failed. After LIMIT_REACHED, the next key may still have room for its usage. */
  answer(id: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    const check = this.#remove(id)
    if (check === undefined) this.#answerAbandoned(id, undefined)
    else if (code === ERRORS.OVERLOADED.wire && this.#missedDeadline(check))
      this.#outcomes.undecided(check.response, check.rule)
    else if (hasNextKey(check) && code === ERRORS.LIMIT_REACHED.wire) this.#tryNextKey(check)
    else this.#outcomes.failed(check.response, check.rule, code, fields)
  }

  flush(): void {}

  /** Makes each check in flight close the connection after its response. */
  drain(): void {
    for (const { response } of this.#checks.values()) response.shouldKeepAlive = false
  }

  close(): void {
    this.#isClosed = true
    for (const id of this.#checks.keys()) this.#abandon(id, this.#remove(id)!)
    if (this.#abandoned.size === 0) this.#dispatcher.close()
  }

  #takeOf(rule: Rule, keys: Check['keys'], at: number, idempotencyKey: string | undefined): TakeRequest {
    const { quota, cost, plan } = rule
    const key = keys[at] ?? null
    const items = [plan === undefined ? { quota, cost, key } : { quota, cost, key, plan }]
    // Only the last key's denial rejects the request.
    const retriesWithinMs = at < keys.length - 1 ? Number.POSITIVE_INFINITY : undefined
    // An older format cannot abandon one of several attempts.
    if (idempotencyKey === undefined || this.#intake.replica.state.format < USAGE_RECORD_FORMAT)
      return { mode: TAKE.all, items, retriesWithinMs }
    const deniesAtOnce = this.#outcomes.failsOpen(rule)
    return { mode: TAKE.all, items, retriesWithinMs, idempotencyKey, fingerprintKey: keys.at(-1), deniesAtOnce }
  }

  #hasAllowances({ quota }: Rule): boolean {
    const view = this.#intake.replica.state.quota(quota)
    return view !== null && periodsOf(view.spec).length > 0
  }

  /** A take that waited gets OVERLOADED only when its deadline passes, unless the log sheds it. */
  #missedDeadline({ rule, dueMs, cancelTimer }: Check): boolean {
    return cancelTimer !== null && (!this.#hasAllowances(rule) || this.#intake.clock.monotonicMs() >= dueMs)
  }

  #abandon(id: number, { rule, keys, take }: Check): void {
    // A gateway may fail open by itself after it has hung up. And another attempt may have charged another of `keys`.
    const staysCounted = take.idempotencyKey !== undefined && (this.#outcomes.failsOpen(rule) || keys.length > 1)
    if (!staysCounted && this.#hasAllowances(rule)) this.#abandoned.set(id, take)
  }

  /** `takenAtMs` is set if the take was counted. The refund is deferred, because the quota service is not reentrant. */
  #answerAbandoned(id: number, takenAtMs: number | undefined): void {
    const take = this.#abandoned.get(id)
    if (take === undefined) return
    this.#intake.clock.soon(() => {
      if (takenAtMs !== undefined) this.#intake.quotas.abandon(take, takenAtMs)
      this.#abandoned.delete(id)
      if (this.#isClosed) this.close()
    })
  }

  /** Deferred, because the quota service is not reentrant. */
  #tryNextKey({ rule, keys, at, take, response }: Check): void {
    this.#intake.clock.soon(() => {
      if (this.#isClosed) return
      this.#intake.telemetry.received(1)
      this.check(rule, keys, response, take.idempotencyKey, at + 1)
    })
  }

  #timeOut(id: number): void {
    const check = this.#remove(id)
    if (check !== undefined && !this.#outcomes.undecided(check.response, check.rule)) this.#abandon(id, check)
  }

  #remove(id: number): Check | undefined {
    const check = this.#checks.get(id)
    this.#checks.delete(id)
    check?.cancelTimer?.()
    return check
  }
}
