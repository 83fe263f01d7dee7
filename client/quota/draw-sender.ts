/**
 * Sends a quota's draws: the requests that fetch more tokens. At most one is in flight, and it serves all waiting takes.
 * Backs off after a failure, and records what the last reply showed about the member.
 */

import { CONTROLS_REVISION, DRAWN, type Drawn, encodeRequest, LIMITS, OP, QUOTA_OPS } from '@leasehold/protocol'
import type { LeaseholdError } from '../errors.js'
import { type Call, CallbackCall } from '../rpc/call.js'
import { outcomeError } from '../rpc/request.js'
import { Alarm, Timeout } from '../time/timer-wheel.js'
import type { Mark } from '../time/validity.js'
import type { QueuedTake, QuotaState } from './quota-state.js'

/** The minimum time between prefetches. */
const DRAW_EVERY_MS = 40
const DRAW_MS_MAX = 2_000
/** The quota counts as unavailable if a draw has no reply for this long. Also the backoff after a failed draw. */
export const UNAVAILABLE_MS = 500
/** How often a client that holds tokens and has lost its connection checks whether to draw again. */
const RECONNECT_CHECK_MS = 100

/** What one draw requests. */
interface DrawSpec {
  /**
   * `plain`: tokens for use now. `queue`: tokens for waiting takes, with a place in the member's queue. `leave`: gives
   * up that place. `stock`: tokens to keep on hand for `tryTake`.
   */
  readonly kind: 'plain' | 'queue' | 'leave' | 'stock'
  readonly tokens: number
  /** The smallest useful grant. */
  readonly least: number
  /** See DrawRequest.waitMs. */
  readonly waitMs?: number
}

export interface SentDraw extends DrawSpec {
  /** The generation of the connection, and the version of the pause, when its last attempt was sent. */
  readonly connection: number
  readonly pauseVersion: number
  readonly requestedMs: number
}

export interface DrawListener {
  answered(drawn: Drawn, mark: Mark, draw: SentDraw, nowMs: number): void
  failed(error: LeaseholdError, nowMs: number): void
}

export class DrawSender {
  /** The draw in flight has had no reply for UNAVAILABLE_MS, not counting stalls of this process. */
  unanswered = false
  /** The take for which this client has a place in the member's queue. */
  queuedAtMember: QueuedTake | null = null
  /** When to poll the member for that take. */
  pollMs = 0
  /** The generation of the connection whose member supports queues and stocks, or -1. Versions up to 0.2.0 do not. */
  capable = -1
  /** When the tokens last ran low or out. */
  lowMs = Number.NEGATIVE_INFINITY
  /** When a draw was last sent. */
  drawnMs = Number.NEGATIVE_INFINITY
  /** When a draw last succeeded. */
  repliedMs = Number.NEGATIVE_INFINITY
  /** Why the last draw failed, or null if it succeeded. */
  lastError: LeaseholdError | null = null
  backoffUntilMs = 0
  readonly #state: QuotaState
  readonly #listener: DrawListener
  #drawing: Call | null = null
  readonly #drawTimeout = new Timeout(() => {
    this.unanswered = true
  })
  /** The generation of the connection that last answered a draw. Only its member sends this client a pause. */
  #drawnOn = -1
  readonly #reconnectAlarm = new Alarm((nowMs) => this.#drawAfterReconnect(nowMs))

  constructor(state: QuotaState, listener: DrawListener) {
    this.#state = state
    this.#listener = listener
  }

  get inFlight(): boolean {
    return this.#drawing !== null
  }

  get isCapable(): boolean {
    return this.capable === this.#state.deps.connections.generation
  }

  /** Waiting takes skip the backoff after a non-retryable error: a missing quota may have been created since. */
  blockedUntilMs(hasWaiters: boolean): number {
    return hasWaiters && this.lastError?.retryable === false ? 0 : this.backoffUntilMs
  }

  /** Draws about once a second, to learn of a resume. */
  pollPause(nowMs: number): void {
    if (this.#state.exhaustion.nextRequestMs(1, nowMs) <= nowMs) this.draw(1, 1, nowMs)
  }

  /** Draws more tokens before the allotment runs out. */
  prefetch(): void {
    if (this.#drawing !== null) return
    const nowMs = this.#state.deps.clocks.monotonicMs()
    if (nowMs - this.drawnMs < DRAW_EVERY_MS || this.#state.exhaustion.leftMs(1, nowMs) > 0) return
    this.draw(Math.max(1, this.#state.prefetchSize()), 1, nowMs)
  }

  /** Draws for `tryTake`. Does nothing while takes are waiting, because their draw includes the prefetch. */
  draw(tokens: number, least: number, nowMs: number): void {
    this.#state.demand.measure(nowMs)
    this.lowMs = nowMs
    if (this.#state.waiting.size === 0 && !this.#state.closed)
      this.request((capable) => ({ kind: 'plain', tokens, least, ...(capable && { waitMs: 0 }) }), nowMs)
  }

  /**
   * Sends a draw, unless one is in flight or the quota is backing off. `plan` runs for each attempt as it is sent, and
   * is told whether the member supports queues and stocks.
   */
  request(plan: (capable: boolean) => DrawSpec, nowMs: number): void {
    const state = this.#state
    const hasWaiters = state.waiting.size > 0
    if (this.#drawing !== null || this.blockedUntilMs(hasWaiters) > nowMs) return
    this.drawnMs = nowMs
    const { calls, connections } = state.deps
    let spec: DrawSpec
    let first: QueuedTake | null = null
    let connection = 0
    let pauseVersion = 0
    const body = () => {
      connection = connections.generation
      pauseVersion = state.pause.version
      const allotment = state.allotment?.connection === connection ? state.allotment : null
      spec = plan(this.capable === connection)
      first = state.waiting.first
      // The tokens on hand are too few for the first take. Holding them could block another client's take that needs
      // the whole burst.
      if (spec.kind === 'queue') state.allotment?.returnUnused()
      const { tokens, least, waitMs } = spec
      const wanted = Math.max(least, Math.min(tokens, state.spec.limit || LIMITS.quotaTokensMax))
      const usage = state.reporter.report(allotment)
      return encodeRequest(QUOTA_OPS.draw, { quota: state.name, wanted, least, waitMs, ...usage })
    }
    const answered = (code: number, fields: readonly unknown[], mark: Mark) => {
      this.#drawEnded()
      this.queuedAtMember = code === 0 && spec.kind === 'queue' ? first : null
      if (code === 0)
        this.#answered(DRAWN.decode(fields), mark, { ...spec, connection, pauseVersion, requestedMs: nowMs })
      else this.#failed(outcomeError(code, fields))
    }
    const failed = (error: LeaseholdError) => {
      this.#drawEnded()
      this.queuedAtMember = null
      this.#failed(error)
    }
    this.#drawing = new CallbackCall({ op: OP.draw, keepAlive: hasWaiters, fields: body, answered, failed })
    this.#drawing.criticality = state.waiting.criticality
    state.deps.wheel.start(this.#drawTimeout, UNAVAILABLE_MS)
    calls.submit(this.#drawing, nowMs + DRAW_MS_MAX)
  }

  #drawEnded(): void {
    this.#drawing = null
    this.unanswered = false
    this.#state.deps.wheel.clear(this.#drawTimeout)
  }

  /** Plans a draw for the waiting takes, or leaves the member's queue if there are none. */
  readonly planForWaiters = (capable: boolean): DrawSpec => {
    const state = this.#state
    const { first, tokens } = state.waiting
    if (first === null) return { kind: 'leave', tokens: 0, least: 0, ...(capable && { waitMs: 0 }) }
    if (!capable || state.spec.shadow) {
      return {
        kind: 'plain',
        tokens: tokens + state.prefetchSize() - state.peek(),
        least: Math.max(1, state.shortfall(first)),
      }
    }
    const leftMs = Math.ceil(first.timeout.deadlineMs - state.deps.clocks.monotonicMs())
    const waitMs = Math.max(1, Math.min(leftMs, Number.MAX_SAFE_INTEGER))
    return { kind: 'queue', tokens: tokens + state.prefetchSize(), least: first.least, waitMs }
  }

  connectionLost(): void {
    this.#drawnOn = -1
    if (this.#state.hasTokens) this.#state.deps.wheel.set(this.#reconnectAlarm, 0)
  }

  /** Draws, for no tokens if none are needed, until a member knows again that this client may hold some. */
  #drawAfterReconnect(nowMs: number): void {
    const { connections, wheel } = this.#state.deps
    if (this.#state.closed || this.#drawnOn === connections.generation || !this.#state.hasTokens) return
    if (connections.revision < CONTROLS_REVISION) return
    this.request(this.planForWaiters, nowMs)
    wheel.set(this.#reconnectAlarm, nowMs + RECONNECT_CHECK_MS)
  }

  close(): void {
    this.#state.deps.wheel.clear(this.#reconnectAlarm)
  }

  #answered(drawn: Drawn, mark: Mark, draw: SentDraw): void {
    const nowMs = this.#state.deps.clocks.monotonicMs()
    const { pollMs } = drawn
    this.#drawnOn = draw.connection
    this.capable = pollMs === undefined ? -1 : draw.connection
    this.pollMs = nowMs + (pollMs ?? 0)
    this.repliedMs = nowMs
    this.lastError = null
    this.backoffUntilMs = 0
    this.#listener.answered(drawn, mark, draw, nowMs)
  }

  #failed(error: LeaseholdError): void {
    const nowMs = this.#state.deps.clocks.monotonicMs()
    this.lastError = error
    this.backoffUntilMs = nowMs + Math.max(UNAVAILABLE_MS, error.retryAfterMs ?? 0)
    this.#listener.failed(error, nowMs)
  }
}
