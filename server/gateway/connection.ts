/**
 * The checks in flight on one connection. Like a session, a connection has one dispatcher, which applies admission
 * control and roles, and counts each request. Every check gets exactly one response, within its rule's timeout.
 */
import type { ServerResponse } from 'node:http'
import { CRITICALITY, ERRORS, OP, TAKE } from '@leasehold/protocol'
import { type AuthContext, type Intake, type ReplySink, RequestDispatcher } from '../intake/index.js'
import type { Outcomes } from './outcomes.js'
import type { Rule } from './rule.js'

interface Check {
  readonly response: ServerResponse
  readonly rule: Rule
  /** The key of the take in flight, then those to try if it is denied. Null is the key of a shared quota. */
  readonly keys: readonly (string | null)[]
  /** Null during the dispatch, in which most checks are decided. */
  cancelTimer: (() => void) | null
}

export class GatewayConnection implements ReplySink {
  /** Whether the other end is in `--trusted-proxies`. */
  readonly isTrustedProxy: boolean
  readonly #intake: Intake
  readonly #outcomes: Outcomes
  readonly #dispatcher: RequestDispatcher
  readonly #checks = new Map<number, Check>()
  #lastId = 0
  #isClosed = false

  constructor(intake: Intake, auth: AuthContext, outcomes: Outcomes, isTrustedProxy: boolean) {
    this.isTrustedProxy = isTrustedProxy
    this.#intake = intake
    this.#outcomes = outcomes
    const { principal } = auth
    this.#dispatcher = new RequestDispatcher(intake, { principal, scope: `p:${principal}` }, this, { auth })
  }

  /** Takes from the first of `keys` that has tokens. */
  check(rule: Rule, keys: Check['keys'], response: ServerResponse): void {
    const { quota, cost, plan, timeoutMs } = rule
    const key = keys[0] ?? null
    const id = ++this.#lastId
    const check: Check = { response, rule, keys, cancelTimer: null }
    this.#checks.set(id, check)
    const item = plan === undefined ? { quota, cost, key } : { quota, cost, key, plan }
    const header = { id, attempt: 1, remainingMs: timeoutMs, bodyBytes: 0, criticality: CRITICALITY.default }
    this.#dispatcher.beginFrame()
    this.#dispatcher.submit({ op: OP.take, take: { mode: TAKE.all, items: [item] } }, header)
    this.#dispatcher.endFrame()
    if (!this.#checks.has(id)) return
    const { clock } = this.#intake
    // After a stall of this process, the decision may already be in a socket's buffer.
    check.cancelTimer = clock.after(timeoutMs, () => clock.soon(() => this.#timeOut(id)))
  }

  answer(id: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    const check = this.#remove(id)
    if (check === undefined) return
    // A take that was admitted and then waited gets OVERLOADED only when its deadline passes.
    if (code === ERRORS.OVERLOADED.wire && check.cancelTimer !== null)
      this.#outcomes.undecided(check.response, check.rule)
    else if (code === ERRORS.QUOTA_EXCEEDED.wire && check.keys.length > 1) this.#tryNextKey(check)
    else this.#outcomes.reply(check.response, check.rule, code, fields)
  }

  flush(): void {}

  /** Makes each check in flight close the connection after its response. */
  drain(): void {
    for (const { response } of this.#checks.values()) response.shouldKeepAlive = false
  }

  close(): void {
    this.#isClosed = true
    for (const id of this.#checks.keys()) this.#remove(id)
    this.#dispatcher.close()
  }

  /** Deferred, because the quota service is not reentrant. */
  #tryNextKey({ rule, keys, response }: Check): void {
    this.#intake.clock.soon(() => {
      if (this.#isClosed) return
      this.#intake.telemetry.received(1)
      this.check(rule, keys.slice(1), response)
    })
  }

  #timeOut(id: number): void {
    const check = this.#remove(id)
    if (check !== undefined) this.#outcomes.undecided(check.response, check.rule)
  }

  #remove(id: number): Check | undefined {
    const check = this.#checks.get(id)
    this.#checks.delete(id)
    check?.cancelTimer?.()
    return check
  }
}
