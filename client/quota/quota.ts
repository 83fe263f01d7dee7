/**
 * A quota as this process takes from it. Decisions are made here, from tokens that a member has passed on; more are drawn on use, one request
 * at a time, for all who wait. Between calls it only reports what became of the tokens (usage-reporter.ts), and renews the stock of a recent `tryTake` caller (stock.ts). Must never admit from
 * a tab whose time is over.
 */

import { checkCost, DRAW_STOCK, type DrawnFields, LIMITS, OP } from '@leasehold/protocol'
import { aborted, checked, closed, LeaseholdError } from '../errors.js'
import { type Call, CallbackCall } from '../rpc/call.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import { outcomeError } from '../rpc/request.js'
import type { ClockRateMonitor } from '../time/clock-rate-monitor.js'
import { Alarm, Timeout } from '../time/timer-wheel.js'
import type { Mark } from '../time/validity.js'
import { onAbort } from '../util/abort.js'
import type { Known } from '../util/unknown-options.js'
import { Tab } from './allotment.js'
import { CachedQuotaSpec } from './cached-spec.js'
import { DemandEstimator } from './demand-estimator.js'
import { ExhaustionCache } from './exhaustion-cache.js'
import { type Reservation, reserve } from './reservation.js'
import { ALLOWED, denied, exceeded, neverAdmitted, SHADOWED, silent, TAKEN } from './results.js'
import { BURST_MS, Stock } from './stock.js'
import { type QueuedTake, TakeQueue } from './take-queue.js'
import type { QuotaCounts, ReserveOptions, Taken, TakeOptions, TryTakeResult } from './types.js'
import { UsageReporter, type UsageReporterDeps } from './usage-reporter.js'

const OPTIONS: Known<TakeOptions> = { ...WAIT_OPTIONS, upTo: true }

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
const RESTOCK_AGAIN_MS = 1_000

export interface QuotaDeps extends RpcDeps, UsageReporterDeps {
  readonly clockRate: Pick<ClockRateMonitor, 'drift'>
}

/** What a draw request asked for. */
interface Asked {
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
  #tab: Tab | null = null
  /** The one before, of another member: what is left of it is good until its end. */
  #before: Tab | null = null
  readonly #teller: UsageReporter
  #drawing: Call | null = null
  /** The draw in flight has had no answer for UNAVAILABLE_MS, not counting stalls of this process. */
  #unanswered = false
  readonly #drawTimeout = new Timeout(() => {
    this.#unanswered = true
  })
  readonly #waiting = new TakeQueue()
  /** The take for which this client has a place in the member's queue, and when to ask for it again. */
  #placed: QueuedTake | null = null
  #pollMs = 0
  /** The connection whose member has queues and stocks; those up to 0.2.0 have neither. -1: none. */
  #capable = -1
  readonly #stock = new Stock()
  #restockedMs = Number.NEGATIVE_INFINITY
  /** When the tokens last ran low or out. */
  #lowMs = Number.NEGATIVE_INFINITY
  readonly #stockAlarm = new Alarm((nowMs) => this.#restock(nowMs))
  readonly #alarm: Alarm
  readonly #facts = new CachedQuotaSpec()
  readonly #scarcity = new ExhaustionCache()
  /** When a member has answered last. */
  #heardMs = Number.NEGATIVE_INFINITY
  /** Why there was no answer to the last request, or one that no waiting mends; null: there was one. Asked again from the moment below on. */
  #trouble: LeaseholdError | null = null
  #troubleUntilMs = 0
  readonly #demand: DemandEstimator
  #drawnMs = Number.NEGATIVE_INFINITY
  #closed = false

  /** See Client.quota. */
  constructor(deps: QuotaDeps, name: string) {
    this.#deps = deps
    this.name = name
    this.#teller = new UsageReporter(deps, name, this.#facts)
    this.#demand = new DemandEstimator(deps.clocks.monotonicMs())
    this.#alarm = new Alarm((nowMs) => this.#next(nowMs))
  }

  /** Whether so many tokens may be used now. No I/O, no waiting; what runs low is drawn alongside. Throws for what can never be admitted. */
  tryTake(tokens = 1): TryTakeResult {
    if (!this.#spends(tokens)) return this.#without(tokens)
    this.#tried(tokens)
    return TAKEN
  }

  /** Waits for its turn until the tokens are there, or until it is certain that they will not be in time: QUOTA_EXCEEDED. */
  async take(tokens = 1, options: TakeOptions = {}): Promise<Taken> {
    const { signal, timeoutMs, criticality = null } = parseCallOptions(this.#deps, 'take', options, OPTIONS)
    const { upTo = false } = options
    checked(() => checkCost(tokens, 'tokens'))
    if (signal?.aborted) throw aborted(signal, 'no')
    if (this.#closed) throw closed('no')
    if (this.#spends(tokens) || this.#spendsBefore(tokens)) return { taken: tokens, how: 'exact' }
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
        scarce: this.#scarcity.leftMs(tokens, nowMs) > 0,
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
        take.failed(aborted(signal!, 'no'))
        this.#nextSoon()
      })
      wheel.start(take.timeout, timeoutMs)
      this.#hold(true)
      this.#next(clocks.monotonicMs())
    })
  }

  /** For work whose cost is known only afterwards, of a quota with `perKey`. Throws QUOTA_EXCEEDED where there are not so many under the key. */
  async reserve(tokens: number, options: ReserveOptions): Promise<Reservation> {
    return reserve(this.#deps, this.name, tokens, options)
  }

  /** Tokens that are here now. */
  peek(): number {
    const { timeline } = this.#deps
    return this.#tab?.live(timeline) === true ? this.#tab.left : 0
  }

  /** Tokens that were taken here and not used can be taken again; of those that the cluster counts as spent already, none. Returns how many. */
  giveBack(tokens: number): number {
    checked(() => checkCost(tokens, 'tokens'))
    const tab = this.#tab
    if (tab === null || !tab.live(this.#deps.timeline)) return 0
    const back = tab.giveBack(tokens, this.#teller.told)
    this.#next(this.#deps.clocks.monotonicMs())
    return back
  }

  /** What is left goes back to the cluster, for others. Waits for that briefly, and never throws. Safe to call twice. */
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    while (this.#waiting.first !== null) this.#waiting.first.failed(closed('no'))
    this.#next(this.#deps.clocks.monotonicMs())
    this.#deps.wheel.clear(this.#stockAlarm)
    await new Promise<void>((resolve) => this.#teller.close(resolve))
  }

  /** Somebody asked the client for it again. */
  reopen(): void {
    this.#closed = false
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /** From tokens at hand; who waits is served first. */
  #spends(tokens: number): boolean {
    if (!(tokens >= 1 && Number.isInteger(tokens))) return false
    this.#demand.asked += tokens
    const tab = this.#tab
    if (tab === null || tab.left < tokens || this.#waiting.size > 0 || !tab.live(this.#deps.timeline)) return false
    tab.spend(tokens)
    if (this.#teller.quiet) this.#teller.spent()
    if (tab.left < this.#demand.low) this.#ahead()
    return true
  }

  #tried(tokens: number): void {
    const stock = this.#stock
    if (stock.asked === 0) this.#checkStockBy(this.#deps.clocks.monotonicMs() + BURST_MS)
    stock.asked += tokens
    if (tokens > stock.largest) stock.largest = tokens
  }

  // Without tokens at hand

  #spendsBefore(tokens: number): boolean {
    const before = this.#before
    if (before === null || this.#waiting.size > 0) return false
    if (!before.live(this.#deps.timeline)) this.#before = null
    else if (before.left >= tokens) {
      before.spend(tokens)
      this.#ahead()
      return true
    }
    return false
  }

  #without(tokens: number): TryTakeResult {
    checked(() => checkCost(tokens, 'tokens'))
    const nowMs = this.#deps.clocks.monotonicMs()
    // A closed quota never reopens, so `whenUnavailable: 'allow'` would disable the limit for good.
    if (this.#closed) return denied('unavailable', UNAVAILABLE_MS)
    if (this.#facts.exceededBy(tokens)) return this.#tooMany(tokens, nowMs)
    this.#tried(tokens)
    if (this.#spendsBefore(tokens)) return TAKEN
    const lacking = Math.max(1, tokens - this.peek())
    const emptyMs = this.#scarcity.leftMs(lacking, nowMs)
    if (emptyMs > 0) {
      if (this.#scarcity.askMs(lacking, nowMs) <= nowMs) this.#draw(lacking, lacking, nowMs)
      return this.#facts.shadow ? this.#shadowed() : denied('empty', emptyMs)
    }
    this.#draw(Math.max(lacking, this.#advance()), lacking, nowMs)
    if (this.#trouble !== null) return this.#troubled(this.#trouble, nowMs)
    if (this.#unanswered) return this.#unavailable(COLD_RETRY_MS)
    if (this.#facts.shadow) return this.#shadowed()
    // Nothing says that the limit is used up: more is on its way.
    return denied('cold', COLD_RETRY_MS)
  }

  /** The limit may have been raised since: that is asked alongside. */
  #tooMany(tokens: number, nowMs: number): TryTakeResult {
    const holds = this.#facts.holds(nowMs, nowMs)
    if (!holds) this.#draw(tokens, tokens, nowMs)
    if (this.#facts.refuses(nowMs)) throw neverAdmitted(this.name, tokens, this.#facts.limit)
    return denied('cold', COLD_RETRY_MS)
  }

  #troubled(trouble: LeaseholdError, nowMs: number): TryTakeResult {
    const afterMs = Math.max(COLD_RETRY_MS, this.#troubleUntilMs - nowMs)
    if (trouble.code === 'QUOTA_NOT_FOUND') return denied('notFound', afterMs)
    if (trouble.retryable || trouble.code === 'CLOSED') return this.#unavailable(afterMs)
    throw trouble
  }

  #unavailable(afterMs: number): TryTakeResult {
    if (!this.#facts.lenient) return denied('unavailable', afterMs)
    this.counts.unavailable++
    return ALLOWED
  }

  #shadowed(): TryTakeResult {
    this.counts.shadow++
    return SHADOWED
  }

  // Drawing

  /** It runs low: more comes before it has run out. */
  #ahead(): void {
    if (this.#drawing !== null) return
    const nowMs = this.#deps.clocks.monotonicMs()
    if (nowMs - this.#drawnMs < DRAW_EVERY_MS || this.#scarcity.leftMs(1, nowMs) > 0) return
    this.#draw(Math.max(1, this.#advance()), 1, nowMs)
  }

  /** So many more are to be here. */
  #advance(): number {
    return Math.max(0, Math.min(this.#demand.ahead, this.#facts.ahead) - this.peek())
  }

  /** For `tryTake`. While takes wait, their request draws for it too. */
  #draw(tokens: number, least: number, nowMs: number): void {
    this.#demand.measure(nowMs)
    this.#lowMs = nowMs
    if (this.#waiting.size === 0 && !this.#closed)
      this.#request((capable) => ({ kind: 'plain', tokens, least, ...(capable && { waitMs: 0 }) }), nowMs)
  }

  /** One request at a time. `wish` runs for each attempt as it is sent, and is told whether the member has queues and stocks. */
  #request(wish: (capable: boolean) => Asked, nowMs: number): void {
    const waited = this.#waiting.size > 0
    if (this.#drawing !== null || this.#pausedUntilMs(waited) > nowMs) return
    this.#drawnMs = nowMs
    const { calls, connections } = this.#deps
    let asked: Asked
    let first: QueuedTake | null = null
    let connection = 0
    const body = () => {
      connection = connections.generation
      const tab = this.#tab?.connection === connection ? this.#tab : null
      asked = wish(this.#capable === connection)
      first = this.#waiting.first
      // Too few for the first take. Kept, they could block a take of another client that needs the whole burst.
      if (asked.kind === 'queue') this.#tab?.seal()
      const { tokens, least, waitMs } = asked
      const wanted = Math.max(least, Math.min(tokens, this.#facts.limit || LIMITS.quotaTokensMax))
      return [this.name, wanted, least, ...this.#teller.report(tab), ...(waitMs === undefined ? [] : [waitMs])]
    }
    const answered = (code: number, fields: readonly unknown[], mark: Mark) => {
      this.#drawEnded()
      this.#placed = code === 0 && asked.kind === 'queue' ? first : null
      if (code === 0) this.#answered(fields as DrawnFields, mark, connection, asked, nowMs)
      else this.#failed(outcomeError(code, fields))
    }
    const failed = (error: LeaseholdError) => {
      this.#drawEnded()
      this.#placed = null
      this.#failed(error)
    }
    this.#drawing = new CallbackCall({ op: OP.draw, holds: waited, fields: body, answered, failed })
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
  readonly #wishOfTakes = (capable: boolean): Asked => {
    const { first, tokens } = this.#waiting
    if (first === null) return { kind: 'leave', tokens: 0, least: 0, ...(capable && { waitMs: 0 }) }
    if (!capable || this.#facts.shadow) {
      return {
        kind: 'plain',
        tokens: tokens + this.#advance() - this.peek(),
        least: Math.max(1, this.#lackedBy(first)),
      }
    }
    const waitMs = Math.max(1, Math.ceil(first.timeout.deadlineMs - this.#deps.clocks.monotonicMs()))
    return { kind: 'queue', tokens: tokens + this.#advance(), least: first.least, waitMs }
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
    if (this.#closed || this.#capable < 0 || !stock.isWarm(nowMs) || this.#trouble?.retryable === false) return
    const empty = this.#scarcity.leftMs(stock.cost, nowMs) > 0
    // Stocks never take more than half of a bucket. While it is empty, the request still finds out about a raised limit.
    if (2 * stock.cost > this.#facts.limit && !empty) return
    const renewMs = (this.#tab?.leftMs(this.#deps.timeline) ?? 0) - RENEW_MS
    const left = this.peek()
    if (renewMs > 0 && left > 0 && left >= Math.min(stock.target, stock.allowed)) {
      this.#checkStockBy(nowMs + renewMs)
      return
    }
    const pauseMs = (empty ? this.#drawnMs + RESTOCK_AGAIN_MS : this.#restockedMs + BURST_MS) - nowMs
    this.#checkStockBy(nowMs + (pauseMs > 0 ? pauseMs : BURST_MS))
    if (pauseMs > 0 || this.#waiting.size > 0) return
    if (this.#drawing === null) this.#restockedMs = nowMs
    const { target: tokens, cost: least } = stock
    this.#request(
      (capable) =>
        capable ? { kind: 'stock', tokens, least, waitMs: DRAW_STOCK } : { kind: 'plain', tokens: least, least },
      nowMs,
    )
  }

  /** After an error that no waiting mends, who waits asks all the same: a quota that was not there may have been made. */
  #pausedUntilMs(waited: boolean): number {
    return waited && this.#trouble?.retryable === false ? 0 : this.#troubleUntilMs
  }

  #answered(fields: DrawnFields, mark: Mark, connection: number, { kind, least }: Asked, askedMs: number): void {
    const nowMs = this.#deps.clocks.monotonicMs()
    const [number, granted, validForMs, retryAfterMs, , , , , pollMs, allowed = 0] = fields
    this.#facts.heard(fields, askedMs)
    this.#capable = pollMs === undefined ? -1 : connection
    this.#pollMs = nowMs + (pollMs ?? 0)
    this.#heardMs = nowMs
    this.#trouble = null
    this.#troubleUntilMs = 0
    let came = 0
    let borrowed = false
    if (number !== 0) {
      if (this.#tab?.number !== number || this.#tab.connection !== connection) {
        this.#before = this.#tab
        this.#tab = new Tab(number, connection, mark)
      }
      came = this.#tab.granted(granted, validForMs, this.#deps.clockRate.drift, mark)
      borrowed = kind === 'queue' && (retryAfterMs > 0 || this.#waiting.size === 0)
      this.#teller.holds(this.#tab, borrowed, nowMs)
    }
    if (came > 0) this.#placed = null
    // Only a request for tokens that somebody needs now says whether the quota is exhausted.
    if (kind === 'plain' || kind === 'queue' || came > 0) {
      const final = kind === 'queue' || pollMs === undefined
      this.#scarcity.heard(came > 0 ? 1 : least, kind === 'stock' ? 0 : retryAfterMs, final, nowMs)
    }
    if (kind === 'stock') this.#stock.allowed = allowed
    // A caller that keeps running low spends its tokens within moments.
    const busy = this.#waiting.size > 0 || nowMs - this.#lowMs < BURST_MS
    const surplus = kind === 'stock' && !busy && this.peek() > allowed
    if (surplus) this.#tab!.seal(allowed)
    this.#next(nowMs, this.#scarcity.isCurrent(nowMs))
    // A small bucket does not refill until it learns that its tokens were spent.
    if (surplus || (borrowed && came > 0)) this.#teller.hurry(nowMs)
  }

  #failed(error: LeaseholdError): void {
    const nowMs = this.#deps.clocks.monotonicMs()
    this.#trouble = error
    this.#troubleUntilMs = nowMs + Math.max(UNAVAILABLE_MS, error.retryAfterMs ?? 0)
    if (!error.retryable) {
      this.#facts.forget()
      while (this.#waiting.first !== null) this.#waiting.first.failed(error)
    }
    this.#next(nowMs)
  }

  // Waiting takes

  /**
   * Serves takes in order, until one has to wait. Then draws for it, or sets the alarm for when to. `answered`: a member has just
   * said whether there are tokens.
   */
  #next(nowMs: number, answered = false): void {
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
      this.#hold(false)
      wheel.clear(this.#alarm)
      if (this.#placed !== null) this.#request(this.#wishOfTakes, nowMs)
      return
    }
    const againMs = Math.max(this.#pausedUntilMs(true), this.#askMs(first, nowMs))
    if (againMs > nowMs) wheel.set(this.#alarm, againMs)
    else if (this.#drawing === null) {
      this.#demand.measure(nowMs)
      this.#request(this.#wishOfTakes, nowMs)
    }
  }

  /** After a take has left: not at once, because the same signal or deadline may be ending the takes behind it. */
  #nextSoon(): void {
    if (this.#waiting.size === 0) this.#next(this.#deps.clocks.monotonicMs())
    else this.#deps.wheel.set(this.#alarm, 0)
  }

  /** False where it has to wait on. */
  #serve(one: QueuedTake, nowMs: number): boolean {
    const lacking = this.#lackedBy(one)
    const facts = this.#facts
    if (lacking === 0) {
      const taken = Math.min(this.peek(), one.tokens)
      this.#tab!.spend(taken)
      if (this.#teller.quiet) this.#teller.spent()
      one.done({ taken, how: 'exact' })
    } else if (facts.shadow && (one.least > facts.limit || this.#scarcity.leftMs(lacking, nowMs) > 0)) {
      this.counts.shadow++
      one.done({ taken: one.tokens, how: 'shadow' })
    } else if (facts.exceededBy(one.least) && facts.holds(one.sinceMs, nowMs))
      one.failed(neverAdmitted(this.name, one.least, facts.limit))
    else if (this.#trouble?.retryable === true && facts.lenient) this.#lets(one)
    else return false
    return true
  }

  /** Although nobody can say. */
  #lets({ tokens, done }: QueuedTake): void {
    this.counts.unavailable++
    done({ taken: tokens, how: 'unavailable' })
  }

  /** So many more, and it is served. */
  #lackedBy({ least }: QueuedTake): number {
    return Math.max(0, least - this.peek())
  }

  /** When to ask for the first take. */
  #askMs(first: QueuedTake, nowMs: number): number {
    if (this.#facts.exceededBy(first.least)) return nowMs
    if (this.#isCapable && !this.#facts.shadow) return this.#placed === first ? this.#pollMs : nowMs
    // The limit may have been raised: a take is rejected only on a current answer.
    return this.#isLate(first, nowMs) ? nowMs : this.#scarcity.askMs(this.#lackedBy(first), nowMs)
  }

  /** How long the take's tokens are certain to be missing, by the last answer. */
  #emptyMs(take: QueuedTake, nowMs: number): number {
    return this.#facts.exceededBy(take.least) ? 0 : this.#scarcity.leftMs(this.#lackedBy(take), nowMs)
  }

  #isLate(take: QueuedTake, nowMs: number): boolean {
    const emptyMs = this.#emptyMs(take, nowMs)
    return emptyMs > 0 && take.timeout.deadlineMs <= nowMs + emptyMs
  }

  /** Rejects a take early if a current answer shows that its tokens cannot come in time. */
  #rejectHopeless(take: QueuedTake, nowMs: number): boolean {
    if (!this.#isLate(take, nowMs) || !this.#scarcity.isCurrent(nowMs)) return false
    take.failed(exceeded(this.name, Math.max(this.#emptyMs(take, nowMs), COLD_RETRY_MS)))
    return true
  }

  /** QUOTA_EXCEEDED if a member said that tokens are missing. Otherwise nobody could say. */
  readonly #timedOut = (take: QueuedTake, nowMs: number): void => {
    const emptyMs = this.#emptyMs(take, nowMs)
    const told = take.scarce || this.#placed !== null || this.#heardMs >= take.sinceMs
    if (emptyMs > 0 || (told && this.#trouble === null && !this.#unanswered)) {
      take.failed(exceeded(this.name, Math.max(emptyMs, COLD_RETRY_MS)))
    } else if (this.#facts.lenient) this.#lets(take)
    else take.failed(this.#trouble ?? silent(this.name))
    this.#nextSoon()
  }

  /** The process stays alive while somebody waits, also where no request is under way. */
  #hold(on: boolean): void {
    this.#deps.calls.setAwake(this, on)
  }
}
