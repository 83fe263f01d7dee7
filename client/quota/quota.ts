/**
 * A quota as this process takes from it. Decisions are made here, from tokens that a member has passed on; more are drawn on use, one request
 * at a time, for all who wait. Between calls it only reports what became of the tokens (usage-reporter.ts), and renews the stock of a recent `tryTake` caller (stock.ts). Must never admit from
 * a tab whose time is over.
 */

import { checkCost, DRAW_STOCK, type DrawnFields, LIMITS, OP } from '@leasehold/protocol'
import { abortedError, checked, closedError, LeaseholdError } from '../errors.js'
import { type Call, CallbackCall } from '../rpc/call.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import { outcomeError } from '../rpc/request.js'
import type { ClockRateMonitor } from '../time/clock-rate-monitor.js'
import { Alarm, Timeout } from '../time/timer-wheel.js'
import type { Mark } from '../time/validity.js'
import { onAbort } from '../util/abort.js'
import type { KnownOptions } from '../util/unknown-options.js'
import { Allotment } from './allotment.js'
import { CachedQuotaSpec } from './cached-spec.js'
import { DemandEstimator } from './demand-estimator.js'
import { ExhaustionCache } from './exhaustion-cache.js'
import { type Reservation, reserve } from './reservation.js'
import { ALLOWED, denied, exceededError, neverAdmittedError, SHADOWED, TAKEN, unreachableError } from './results.js'
import { BURST_MS, Stock } from './stock.js'
import { type QueuedTake, TakeQueue } from './take-queue.js'
import type { QuotaCounts, ReserveOptions, Taken, TakeOptions, TryTakeResult } from './types.js'
import { UsageReporter, type UsageReporterDeps } from './usage-reporter.js'

const OPTIONS: KnownOptions<TakeOptions> = { ...WAIT_OPTIONS, upTo: true }

/** Two draws in advance are at least so far apart. */
const DRAW_EVERY_MS = 40
const DRAW_MS_MAX = 2_000
/** A request of which nothing was heard for so long: nobody can say. After nobody answered, the next one is asked after this, too. */
const UNAVAILABLE_MS = 500
const COLD_RETRY_MS = 20
const WAITING_MAX = 65_536
/** A stock is renewed this long before it expires: before the Teller returns it. */
const RENEW_MS = 1_500
/** Between two requests for stock while the quota is exhausted. */
const RESTOCK_RETRY_MS = 1_000

export interface QuotaDeps extends RpcDeps, UsageReporterDeps {
  readonly clockRate: Pick<ClockRateMonitor, 'drift'>
}

/** What a draw request asked for. */
interface DrawSpec {
  /** `queue`: for waiting takes, with a place in the member's queue. `leave`: gives that place up. */
  readonly kind: 'plain' | 'queue' | 'leave' | 'stock'
  readonly tokens: number
  /** Fewer are of no use yet. */
  readonly least: number
  /** See DrawRequest.waitMs. */
  readonly waitMs?: number
}

/**
 * What tryTake() answers follows from the state; who waits in take() is served in order out of the same.
 *
 *   cold      at first, and when the tokens are used up or their time is over: more is being drawn. `cold`; after half a second without
 *             an answer as in trouble
 *   stocked   tokens are here: `exact`. More is drawn before they run out
 *   empty     a member said that there are none, and until when: `empty`. Who goes on wanting some has it asked again each second. Then cold
 *   trouble   the last request failed: `unavailable`, `notFound`, or thrown where no waiting mends it. Asked again after half a second at least
 *   closed    by close(), until the client is asked for the quota again: `unavailable`
 *
 * Out of cold, empty and trouble, the next answer of a member leads to stocked or empty, and a request without an answer to trouble.
 * Where the quota only shadows, `empty` and `cold` are admitted all the same; where it allows what nobody can decide, `unavailable` is.
 */
export class Quota implements AsyncDisposable {
  readonly name: string
  /** Admissions without tokens, by right of the quota's specification. */
  readonly counts: QuotaCounts = { shadow: 0, unavailable: 0 }
  readonly #deps: QuotaDeps
  #allotment: Allotment | null = null
  /** The one before, of another member: what is left of it is good until its end. */
  #previousAllotment: Allotment | null = null
  readonly #reporter: UsageReporter
  #drawing: Call | null = null
  /** The draw in flight has had no answer for UNAVAILABLE_MS, not counting stalls of this process. */
  #unanswered = false
  readonly #drawTimeout = new Timeout(() => {
    this.#unanswered = true
  })
  readonly #waiting = new TakeQueue()
  /** The take for which this client has a place in the member's queue, and when to ask for it again. */
  #queuedAtMember: QueuedTake | null = null
  #pollMs = 0
  /** The connection whose member has queues and stocks; those up to 0.2.0 have neither. -1: none. */
  #capable = -1
  readonly #stock = new Stock()
  #restockedMs = Number.NEGATIVE_INFINITY
  /** When the tokens last ran low or out. */
  #lowMs = Number.NEGATIVE_INFINITY
  readonly #stockAlarm = new Alarm((nowMs) => this.#restock(nowMs))
  readonly #alarm: Alarm
  readonly #spec = new CachedQuotaSpec()
  readonly #exhaustion = new ExhaustionCache()
  /** When a member has answered last. */
  #repliedMs = Number.NEGATIVE_INFINITY
  /** Why there was no answer to the last request, or one that no waiting mends; null: there was one. Asked again from the moment below on. */
  #lastError: LeaseholdError | null = null
  #backoffUntilMs = 0
  readonly #demand: DemandEstimator
  #drawnMs = Number.NEGATIVE_INFINITY
  #closed = false

  /** See Client.quota. */
  constructor(deps: QuotaDeps, name: string) {
    this.#deps = deps
    this.name = name
    this.#reporter = new UsageReporter(deps, name, this.#spec)
    this.#demand = new DemandEstimator(deps.clocks.monotonicMs())
    this.#alarm = new Alarm((nowMs) => this.#serveWaiters(nowMs))
  }

  /** Whether so many tokens may be used now. No I/O, no waiting; what runs low is drawn alongside. Throws for what can never be admitted. */
  tryTake(tokens = 1): TryTakeResult {
    if (!this.#trySpend(tokens)) return this.#tryTakeSlow(tokens)
    this.#recordTry(tokens)
    return TAKEN
  }

  /** Waits for its turn until the tokens are there, or until it is certain that they will not be in time: QUOTA_EXCEEDED. */
  async take(tokens = 1, options: TakeOptions = {}): Promise<Taken> {
    const { signal, timeoutMs, criticality = null } = parseCallOptions(this.#deps, 'take', options, OPTIONS)
    const { upTo = false } = options
    checked(() => checkCost(tokens, 'tokens'))
    if (signal?.aborted) throw abortedError(signal, 'no')
    if (this.#closed) throw closedError('no')
    if (this.#trySpend(tokens) || this.#trySpendPrevious(tokens)) return { taken: tokens, how: 'exact' }
    if (this.#waiting.size >= WAITING_MAX) {
      throw new LeaseholdError('LIMIT_REACHED', `more than ${WAITING_MAX} wait for tokens of ${this.name}`, {
        executed: 'no',
      })
    }
    return new Promise((resolve, reject) => {
      const { clocks, wheel } = this.#deps
      const nowMs = clocks.monotonicMs()
      const leave = () => {
        stop()
        wheel.clear(take.timeout)
        this.#waiting.remove(take)
      }
      const request = {
        tokens,
        least: upTo ? 1 : tokens,
        sinceMs: nowMs,
        criticality,
        wasExhausted: this.#exhaustion.leftMs(tokens, nowMs) > 0,
        done: (taken: Taken) => {
          leave()
          resolve(taken)
        },
        failed: (error: LeaseholdError) => {
          leave()
          reject(error)
        },
      }
      const take = this.#waiting.add(request, this.#timedOut)
      const stop = onAbort(signal, () => {
        take.failed(abortedError(signal!, 'no'))
        this.#serveWaitersSoon()
      })
      wheel.start(take.timeout, timeoutMs)
      this.#setKeepAlive(true)
      this.#serveWaiters(clocks.monotonicMs())
    })
  }

  /** For work whose cost is known only afterwards, of a quota with `perKey`. Throws QUOTA_EXCEEDED where there are not so many under the key. */
  async reserve(tokens: number, options: ReserveOptions): Promise<Reservation> {
    return reserve(this.#deps, this.name, tokens, options)
  }

  /** Tokens that are here now. */
  peek(): number {
    const { timeline } = this.#deps
    return this.#allotment?.isValid(timeline) === true ? this.#allotment.left : 0
  }

  /** Tokens that were taken here and not used can be taken again; of those that the cluster counts as spent already, none. Returns how many. */
  giveBack(tokens: number): number {
    checked(() => checkCost(tokens, 'tokens'))
    const allotment = this.#allotment
    if (allotment === null || !allotment.isValid(this.#deps.timeline)) return 0
    const back = allotment.giveBack(tokens, this.#reporter.reported)
    this.#serveWaiters(this.#deps.clocks.monotonicMs())
    return back
  }

  /** What is left goes back to the cluster, for others. Waits for that briefly, and never throws. Safe to call twice. */
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    while (this.#waiting.first !== null) this.#waiting.first.failed(closedError('no'))
    this.#serveWaiters(this.#deps.clocks.monotonicMs())
    this.#deps.wheel.clear(this.#stockAlarm)
    await new Promise<void>((resolve) => this.#reporter.close(resolve))
  }

  /** Somebody asked the client for it again. */
  reopen(): void {
    this.#closed = false
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /** From tokens at hand; who waits is served first. */
  #trySpend(tokens: number): boolean {
    if (!(tokens >= 1 && Number.isInteger(tokens))) return false
    this.#demand.requested += tokens
    const allotment = this.#allotment
    if (
      allotment === null ||
      allotment.left < tokens ||
      this.#waiting.size > 0 ||
      !allotment.isValid(this.#deps.timeline)
    )
      return false
    allotment.spend(tokens)
    if (this.#reporter.upToDate) this.#reporter.spent()
    if (allotment.left < this.#demand.lowWatermark) this.#prefetch()
    return true
  }

  #recordTry(tokens: number): void {
    const stock = this.#stock
    if (stock.requested === 0) this.#checkStockBy(this.#deps.clocks.monotonicMs() + BURST_MS)
    stock.requested += tokens
    if (tokens > stock.largest) stock.largest = tokens
  }

  // Without tokens at hand

  #trySpendPrevious(tokens: number): boolean {
    const previous = this.#previousAllotment
    if (previous === null || this.#waiting.size > 0) return false
    if (!previous.isValid(this.#deps.timeline)) this.#previousAllotment = null
    else if (previous.left >= tokens) {
      previous.spend(tokens)
      this.#prefetch()
      return true
    }
    return false
  }

  #tryTakeSlow(tokens: number): TryTakeResult {
    checked(() => checkCost(tokens, 'tokens'))
    const nowMs = this.#deps.clocks.monotonicMs()
    // A closed quota never reopens, so `whenUnavailable: 'allow'` would disable the limit for good.
    if (this.#closed) return denied('unavailable', UNAVAILABLE_MS)
    if (this.#spec.exceededBy(tokens)) return this.#tooMany(tokens, nowMs)
    this.#recordTry(tokens)
    if (this.#trySpendPrevious(tokens)) return TAKEN
    const shortfall = Math.max(1, tokens - this.peek())
    const emptyMs = this.#exhaustion.leftMs(shortfall, nowMs)
    if (emptyMs > 0) {
      if (this.#exhaustion.nextRequestMs(shortfall, nowMs) <= nowMs) this.#draw(shortfall, shortfall, nowMs)
      return this.#spec.shadow ? this.#shadowed() : denied('empty', emptyMs)
    }
    this.#draw(Math.max(shortfall, this.#prefetchSize()), shortfall, nowMs)
    if (this.#lastError !== null) return this.#resultAfterError(this.#lastError, nowMs)
    if (this.#unanswered) return this.#unavailable(COLD_RETRY_MS)
    if (this.#spec.shadow) return this.#shadowed()
    // Nothing says that the limit is used up: more is on its way.
    return denied('cold', COLD_RETRY_MS)
  }

  /** The limit may have been raised since: that is asked alongside. */
  #tooMany(tokens: number, nowMs: number): TryTakeResult {
    const isCurrent = this.#spec.isCurrent(nowMs, nowMs)
    if (!isCurrent) this.#draw(tokens, tokens, nowMs)
    if (this.#spec.shouldReject(nowMs)) throw neverAdmittedError(this.name, tokens, this.#spec.limit)
    return denied('cold', COLD_RETRY_MS)
  }

  #resultAfterError(error: LeaseholdError, nowMs: number): TryTakeResult {
    const afterMs = Math.max(COLD_RETRY_MS, this.#backoffUntilMs - nowMs)
    if (error.code === 'QUOTA_NOT_FOUND') return denied('notFound', afterMs)
    if (error.retryable || error.code === 'CLOSED') return this.#unavailable(afterMs)
    throw error
  }

  #unavailable(afterMs: number): TryTakeResult {
    if (!this.#spec.failsOpen) return denied('unavailable', afterMs)
    this.counts.unavailable++
    return ALLOWED
  }

  #shadowed(): TryTakeResult {
    this.counts.shadow++
    return SHADOWED
  }

  // Drawing

  /** It runs low: more comes before it has run out. */
  #prefetch(): void {
    if (this.#drawing !== null) return
    const nowMs = this.#deps.clocks.monotonicMs()
    if (nowMs - this.#drawnMs < DRAW_EVERY_MS || this.#exhaustion.leftMs(1, nowMs) > 0) return
    this.#draw(Math.max(1, this.#prefetchSize()), 1, nowMs)
  }

  /** So many more are to be here. */
  #prefetchSize(): number {
    return Math.max(0, Math.min(this.#demand.prefetch, this.#spec.prefetchMax) - this.peek())
  }

  /** For `tryTake`. While takes wait, their request draws for it too. */
  #draw(tokens: number, least: number, nowMs: number): void {
    this.#demand.measure(nowMs)
    this.#lowMs = nowMs
    if (this.#waiting.size === 0 && !this.#closed)
      this.#request((capable) => ({ kind: 'plain', tokens, least, ...(capable && { waitMs: 0 }) }), nowMs)
  }

  /** One request at a time. `wish` runs for each attempt as it is sent, and is told whether the member has queues and stocks. */
  #request(plan: (capable: boolean) => DrawSpec, nowMs: number): void {
    const hasWaiters = this.#waiting.size > 0
    if (this.#drawing !== null || this.#blockedUntilMs(hasWaiters) > nowMs) return
    this.#drawnMs = nowMs
    const { calls, connections } = this.#deps
    let spec: DrawSpec
    let first: QueuedTake | null = null
    let connection = 0
    const body = () => {
      connection = connections.generation
      const allotment = this.#allotment?.connection === connection ? this.#allotment : null
      spec = plan(this.#capable === connection)
      first = this.#waiting.first
      // Too few for the first take. Kept, they could block a take of another client that needs the whole burst.
      if (spec.kind === 'queue') this.#allotment?.returnUnused()
      const { tokens, least, waitMs } = spec
      const amount = Math.max(least, Math.min(tokens, this.#spec.limit || LIMITS.quotaTokensMax))
      return [this.name, amount, least, ...this.#reporter.report(allotment), ...(waitMs === undefined ? [] : [waitMs])]
    }
    const answered = (code: number, fields: readonly unknown[], mark: Mark) => {
      this.#drawEnded()
      this.#queuedAtMember = code === 0 && spec.kind === 'queue' ? first : null
      if (code === 0) this.#answered(fields as DrawnFields, mark, connection, spec, nowMs)
      else this.#failed(outcomeError(code, fields))
    }
    const failed = (error: LeaseholdError) => {
      this.#drawEnded()
      this.#queuedAtMember = null
      this.#failed(error)
    }
    this.#drawing = new CallbackCall({ op: OP.draw, keepAlive: hasWaiters, fields: body, answered, failed })
    this.#drawing.criticality = this.#waiting.criticality
    this.#deps.wheel.start(this.#drawTimeout, UNAVAILABLE_MS)
    calls.submit(this.#drawing, nowMs + DRAW_MS_MAX)
  }

  #drawEnded(): void {
    this.#drawing = null
    this.#unanswered = false
    this.#deps.wheel.clear(this.#drawTimeout)
  }

  /** What the waiting takes need now, or that none is left. */
  readonly #planForWaiters = (capable: boolean): DrawSpec => {
    const { first, tokens } = this.#waiting
    if (first === null) return { kind: 'leave', tokens: 0, least: 0, ...(capable && { waitMs: 0 }) }
    if (!capable || this.#spec.shadow) {
      return {
        kind: 'plain',
        tokens: tokens + this.#prefetchSize() - this.peek(),
        least: Math.max(1, this.#shortfall(first)),
      }
    }
    const waitMs = Math.max(1, Math.ceil(first.timeout.deadlineMs - this.#deps.clocks.monotonicMs()))
    return { kind: 'queue', tokens: tokens + this.#prefetchSize(), least: first.least, waitMs }
  }

  get #isCapable(): boolean {
    return this.#capable === this.#deps.connections.generation
  }

  #checkStockBy(dueMs: number): void {
    const alarm = this.#stockAlarm
    if (alarm.slot < 0 || dueMs < alarm.dueMs) this.#deps.wheel.set(alarm, dueMs)
  }

  /** Asks for stock if it is short or about to expire. */
  #restock(nowMs: number): void {
    const stock = this.#stock
    stock.measure(nowMs)
    if (this.#closed || this.#capable < 0 || !stock.isWarm(nowMs) || this.#lastError?.retryable === false) return
    const empty = this.#exhaustion.leftMs(stock.cost, nowMs) > 0
    // Stocks never take more than half of a bucket. While it is empty, the request still finds out about a raised limit.
    if (2 * stock.cost > this.#spec.limit && !empty) return
    const renewMs = (this.#allotment?.leftMs(this.#deps.timeline) ?? 0) - RENEW_MS
    const left = this.peek()
    if (renewMs > 0 && left > 0 && left >= Math.min(stock.target, stock.allowed)) {
      this.#checkStockBy(nowMs + renewMs)
      return
    }
    const delayMs = (empty ? this.#drawnMs + RESTOCK_RETRY_MS : this.#restockedMs + BURST_MS) - nowMs
    this.#checkStockBy(nowMs + (delayMs > 0 ? delayMs : BURST_MS))
    if (delayMs > 0 || this.#waiting.size > 0) return
    if (this.#drawing === null) this.#restockedMs = nowMs
    const { target: tokens, cost: least } = stock
    this.#request(
      (capable) =>
        capable ? { kind: 'stock', tokens, least, waitMs: DRAW_STOCK } : { kind: 'plain', tokens: least, least },
      nowMs,
    )
  }

  /** After an error that no waiting mends, who waits asks all the same: a quota that was not there may have been made. */
  #blockedUntilMs(hasWaiters: boolean): number {
    return hasWaiters && this.#lastError?.retryable === false ? 0 : this.#backoffUntilMs
  }

  #answered(fields: DrawnFields, mark: Mark, connection: number, { kind, least }: DrawSpec, requestedMs: number): void {
    const nowMs = this.#deps.clocks.monotonicMs()
    const [number, granted, validForMs, retryAfterMs, , , , , pollMs, allowed = 0] = fields
    this.#spec.update(fields, requestedMs)
    this.#capable = pollMs === undefined ? -1 : connection
    this.#pollMs = nowMs + (pollMs ?? 0)
    this.#repliedMs = nowMs
    this.#lastError = null
    this.#backoffUntilMs = 0
    let added = 0
    let borrowed = false
    if (number !== 0) {
      if (this.#allotment?.number !== number || this.#allotment.connection !== connection) {
        this.#previousAllotment = this.#allotment
        this.#allotment = new Allotment(number, connection, mark)
      }
      added = this.#allotment.granted(granted, validForMs, this.#deps.clockRate.drift, mark)
      borrowed = kind === 'queue' && (retryAfterMs > 0 || this.#waiting.size === 0)
      this.#reporter.track(this.#allotment, borrowed, nowMs)
    }
    if (added > 0) this.#queuedAtMember = null
    // Only a request for tokens that somebody needs now says whether the quota is exhausted.
    if (kind === 'plain' || kind === 'queue' || added > 0) {
      const final = kind === 'queue' || pollMs === undefined
      this.#exhaustion.update(added > 0 ? 1 : least, kind === 'stock' ? 0 : retryAfterMs, final, nowMs)
    }
    if (kind === 'stock') this.#stock.allowed = allowed
    // A caller that keeps running low spends its tokens within moments.
    const busy = this.#waiting.size > 0 || nowMs - this.#lowMs < BURST_MS
    const surplus = kind === 'stock' && !busy && this.peek() > allowed
    if (surplus) this.#allotment!.returnUnused(allowed)
    this.#serveWaiters(nowMs, this.#exhaustion.isCurrent(nowMs))
    // A small bucket does not refill until it learns that its tokens were spent.
    if (surplus || (borrowed && added > 0)) this.#reporter.reportSoon(nowMs)
  }

  #failed(error: LeaseholdError): void {
    const nowMs = this.#deps.clocks.monotonicMs()
    this.#lastError = error
    this.#backoffUntilMs = nowMs + Math.max(UNAVAILABLE_MS, error.retryAfterMs ?? 0)
    if (!error.retryable) {
      this.#spec.forget()
      while (this.#waiting.first !== null) this.#waiting.first.failed(error)
    }
    this.#serveWaiters(nowMs)
  }

  // Waiting takes

  /**
   * Serves takes in order, until one has to wait. Then draws for it, or sets the alarm for when to. `answered`: a member has just
   * said whether there are tokens.
   */
  #serveWaiters(nowMs: number, answered = false): void {
    const { wheel } = this.#deps
    const waiting = this.#waiting
    wheel.checkStall()
    const advance = () => {
      for (let first = waiting.first; first !== null; first = waiting.first)
        if (!this.#serve(first, nowMs) && !this.#rejectHopeless(first, nowMs)) return
    }
    advance()
    if (answered && waiting.first !== null) {
      for (let take = waiting.takeUnchecked(); take !== null; take = waiting.takeUnchecked())
        this.#rejectHopeless(take, nowMs)
      advance()
    }
    const { first } = waiting
    if (first === null) {
      this.#setKeepAlive(false)
      wheel.clear(this.#alarm)
      if (this.#queuedAtMember !== null) this.#request(this.#planForWaiters, nowMs)
      return
    }
    const nextMs = Math.max(this.#blockedUntilMs(true), this.#nextRequestMs(first, nowMs))
    if (nextMs > nowMs) wheel.set(this.#alarm, nextMs)
    else if (this.#drawing === null) {
      this.#demand.measure(nowMs)
      this.#request(this.#planForWaiters, nowMs)
    }
  }

  /** After a take has left: not at once, because the same signal or deadline may be ending the takes behind it. */
  #serveWaitersSoon(): void {
    if (this.#waiting.size === 0) this.#serveWaiters(this.#deps.clocks.monotonicMs())
    else this.#deps.wheel.set(this.#alarm, 0)
  }

  /** False where it has to wait on. */
  #serve(take: QueuedTake, nowMs: number): boolean {
    const shortfall = this.#shortfall(take)
    const spec = this.#spec
    if (shortfall === 0) {
      const taken = Math.min(this.peek(), take.tokens)
      this.#allotment!.spend(taken)
      if (this.#reporter.upToDate) this.#reporter.spent()
      take.done({ taken, how: 'exact' })
    } else if (spec.shadow && (take.least > spec.limit || this.#exhaustion.leftMs(shortfall, nowMs) > 0)) {
      this.counts.shadow++
      take.done({ taken: take.tokens, how: 'shadow' })
    } else if (spec.exceededBy(take.least) && spec.isCurrent(take.sinceMs, nowMs))
      take.failed(neverAdmittedError(this.name, take.least, spec.limit))
    else if (this.#lastError?.retryable === true && spec.failsOpen) this.#failOpen(take)
    else return false
    return true
  }

  /** Although nobody can say. */
  #failOpen({ tokens, done }: QueuedTake): void {
    this.counts.unavailable++
    done({ taken: tokens, how: 'unavailable' })
  }

  /** So many more, and it is served. */
  #shortfall({ least }: QueuedTake): number {
    return Math.max(0, least - this.peek())
  }

  /** When to ask for the first take. */
  #nextRequestMs(first: QueuedTake, nowMs: number): number {
    if (this.#spec.exceededBy(first.least)) return nowMs
    if (this.#isCapable && !this.#spec.shadow) return this.#queuedAtMember === first ? this.#pollMs : nowMs
    // The limit may have been raised: a take is rejected only on a current answer.
    return this.#isLate(first, nowMs) ? nowMs : this.#exhaustion.nextRequestMs(this.#shortfall(first), nowMs)
  }

  /** How long the take's tokens are certain to be missing, by the last answer. */
  #emptyMs(take: QueuedTake, nowMs: number): number {
    return this.#spec.exceededBy(take.least) ? 0 : this.#exhaustion.leftMs(this.#shortfall(take), nowMs)
  }

  #isLate(take: QueuedTake, nowMs: number): boolean {
    const emptyMs = this.#emptyMs(take, nowMs)
    return emptyMs > 0 && take.timeout.deadlineMs <= nowMs + emptyMs
  }

  /** Rejects a take early if a current answer shows that its tokens cannot come in time. */
  #rejectHopeless(take: QueuedTake, nowMs: number): boolean {
    if (!this.#isLate(take, nowMs) || !this.#exhaustion.isCurrent(nowMs)) return false
    take.failed(exceededError(this.name, Math.max(this.#emptyMs(take, nowMs), COLD_RETRY_MS)))
    return true
  }

  /** QUOTA_EXCEEDED if a member said that tokens are missing. Otherwise nobody could say. */
  readonly #timedOut = (take: QueuedTake, nowMs: number): void => {
    const emptyMs = this.#emptyMs(take, nowMs)
    const replied = take.wasExhausted || this.#queuedAtMember !== null || this.#repliedMs >= take.sinceMs
    if (emptyMs > 0 || (replied && this.#lastError === null && !this.#unanswered)) {
      take.failed(exceededError(this.name, Math.max(emptyMs, COLD_RETRY_MS)))
    } else if (this.#spec.failsOpen) this.#failOpen(take)
    else take.failed(this.#lastError ?? unreachableError(this.name))
    this.#serveWaitersSoon()
  }

  /** The process stays alive while somebody waits, also where no request is under way. */
  #setKeepAlive(on: boolean): void {
    this.#deps.calls.setWaiter(this, on)
  }
}
