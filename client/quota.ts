/**
 * A quota as this process takes from it. Decisions are made here, from tokens that a member has passed on; more are drawn on use, one request
 * at a time, for all who wait. Nothing happens while nobody takes, but that a member hears what became of the tokens (teller.ts). Must never admit from
 * a tab whose time is over.
 */
import { checkCost, type DrawnFields } from '@leasehold/protocol'
import { onAbort } from './abort.js'
import { outcomeError } from './ask.js'
import type { Core } from './core.js'
import { Timeout } from './deadline.js'
import { Demand } from './demand.js'
import { aborted, checked, closed, LeaseholdError } from './errors.js'
import { type Known, WAIT_OPTIONS } from './options.js'
import { ALLOWED, denied, exceeded, neverAdmitted, SHADOWED, silent, TAKEN } from './quotaanswers.js'
import { Alarm, DrawCall, mostCritical, type Waiting } from './quotacall.js'
import { QuotaFacts } from './quotafacts.js'
import { Tab } from './quotatab.js'
import type { QuotaCounts, ReserveOptions, Taken, TakeOptions, TryTaken } from './quotatypes.js'
import { type Reservation, reserve } from './reserve.js'
import { Scarcity } from './scarcity.js'
import { Teller } from './teller.js'
import type { Mark } from './validity.js'
import { waiting } from './waiting.js'

const OPTIONS: Known<TakeOptions> = { ...WAIT_OPTIONS, upTo: true }

/** Two draws in advance are at least so far apart. */
const DRAW_EVERY_MS = 40
const DRAW_MS_MAX = 2_000
/** A request of which nothing was heard for so long: nobody can say. After nobody answered, the next one is asked after this, too. */
const UNAVAILABLE_MS = 500
const COLD_RETRY_MS = 20
const WAITING_MAX = 16_384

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
  readonly #core: Core
  #tab: Tab | null = null
  /** The one before, of another member: what is left of it is good until its end. */
  #before: Tab | null = null
  readonly #teller: Teller
  #drawing: DrawCall | null = null
  /** The draw in flight has had no answer for UNAVAILABLE_MS, not counting stalls of this process. */
  #unanswered = false
  readonly #drawTimeout = new Timeout(() => {
    this.#unanswered = true
  })
  readonly #waiting: Waiting[] = []
  readonly #alarm: Alarm
  readonly #facts = new QuotaFacts()
  readonly #scarcity = new Scarcity()
  /** When a member has answered last. */
  #heardMs = Number.NEGATIVE_INFINITY
  /** Why there was no answer to the last request, or one that no waiting mends; null: there was one. Asked again from the moment below on. */
  #trouble: LeaseholdError | null = null
  #troubleUntilMs = 0
  readonly #demand: Demand
  #drawnMs = Number.NEGATIVE_INFINITY
  #closed = false

  /** See Client.quota. */
  constructor(core: Core, name: string) {
    this.#core = core
    this.name = name
    this.#teller = new Teller(core, name, this.#facts)
    this.#demand = new Demand(core.clocks.monotonicMs())
    this.#alarm = new Alarm((nowMs) => this.#next(nowMs))
  }

  /** Whether so many tokens may be used now. No I/O, no waiting; what runs low is drawn alongside. Throws for what can never be admitted. */
  tryTake(tokens = 1): TryTaken {
    return this.#spends(tokens) ? TAKEN : this.#without(tokens)
  }

  /** Waits for its turn until the tokens are there, or until it is certain that they will not be in time: QUOTA_EXCEEDED. */
  async take(tokens = 1, options: TakeOptions = {}): Promise<Taken> {
    const { signal, timeoutMs, criticality = null } = waiting(this.#core, 'take', options, OPTIONS)
    const { upTo = false } = options
    checked(() => checkCost(tokens, 'tokens'))
    if (signal?.aborted) throw aborted(signal, 'no')
    if (this.#closed) throw closed('no')
    if (this.#spends(tokens) || this.#spendsBefore(tokens)) return { taken: tokens, how: 'exact' }
    if (this.#waiting.length >= WAITING_MAX) {
      throw new LeaseholdError('LIMIT_REACHED', `more than ${WAITING_MAX} wait for tokens of ${this.name}`, {
        executed: 'no',
      })
    }
    return new Promise((resolve, reject) => {
      const timeout = new Timeout((nowMs) => this.#next(nowMs))
      const stop = () => {
        stopListening()
        this.#core.wheel.clear(timeout)
      }
      const stopListening = onAbort(signal, () => {
        stop()
        const at = this.#waiting.indexOf(one)
        if (at < 0) return
        this.#waiting.splice(at, 1)
        if (this.#waiting.length === 0) this.#hold(false)
        reject(aborted(signal!, 'no'))
      })
      const nowMs = this.#core.clocks.monotonicMs()
      const one: Waiting = {
        ...{ tokens, least: upTo ? 1 : tokens, sinceMs: nowMs, timeout, criticality },
        scarce: this.#scarcity.leftMs(tokens, nowMs) > 0,
        done: (taken) => {
          stop()
          resolve(taken)
        },
        failed: (error) => {
          stop()
          reject(error)
        },
      }
      this.#waiting.push(one)
      this.#core.wheel.start(timeout, timeoutMs)
      this.#hold(true)
      this.#next(this.#core.clocks.monotonicMs())
    })
  }

  /** For work whose cost is known only afterwards, of a quota with `perKey`. Throws QUOTA_EXCEEDED where there are not so many under the key. */
  async reserve(tokens: number, options: ReserveOptions): Promise<Reservation> {
    return reserve(this.#core, this.name, tokens, options)
  }

  /** Tokens that are here now. */
  peek(): number {
    const { timeline } = this.#core
    return this.#tab?.live(timeline) === true ? this.#tab.left : 0
  }

  /** Tokens that were taken here and not used can be taken again; of those that the cluster counts as spent already, none. Returns how many. */
  giveBack(tokens: number): number {
    checked(() => checkCost(tokens, 'tokens'))
    const tab = this.#tab
    if (tab === null || !tab.live(this.#core.timeline)) return 0
    const back = tab.giveBack(tokens, this.#teller.told)
    this.#next(this.#core.clocks.monotonicMs())
    return back
  }

  /** What is left goes back to the cluster, for others. Waits for that briefly, and never throws. Safe to call twice. */
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    for (const one of this.#waiting.splice(0)) one.failed(closed('no'))
    this.#hold(false)
    this.#core.wheel.clear(this.#alarm)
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
    if (tab === null || tab.left < tokens || this.#waiting.length > 0 || !tab.live(this.#core.timeline)) return false
    tab.spend(tokens)
    if (this.#teller.quiet) this.#teller.spent()
    if (tab.left < this.#demand.low) this.#ahead()
    return true
  }

  // Without tokens at hand

  #spendsBefore(tokens: number): boolean {
    const before = this.#before
    if (before === null || this.#waiting.length > 0) return false
    if (!before.live(this.#core.timeline)) this.#before = null
    else if (before.left >= tokens) {
      before.spend(tokens)
      this.#ahead()
      return true
    }
    return false
  }

  #without(tokens: number): TryTaken {
    checked(() => checkCost(tokens, 'tokens'))
    const nowMs = this.#core.clocks.monotonicMs()
    if (this.#closed) return this.#unavailable(UNAVAILABLE_MS)
    if (this.#facts.exceededBy(tokens)) return this.#tooMany(tokens, nowMs)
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
  #tooMany(tokens: number, nowMs: number): TryTaken {
    const holds = this.#facts.holds(nowMs, nowMs)
    if (!holds) this.#draw(tokens, tokens, nowMs)
    if (this.#facts.refuses(nowMs)) throw neverAdmitted(this.name, tokens, this.#facts.limit)
    return denied('cold', COLD_RETRY_MS)
  }

  #troubled(trouble: LeaseholdError, nowMs: number): TryTaken {
    const afterMs = Math.max(COLD_RETRY_MS, this.#troubleUntilMs - nowMs)
    if (trouble.code === 'QUOTA_NOT_FOUND') return denied('notFound', afterMs)
    if (trouble.retryable || trouble.code === 'CLOSED') return this.#unavailable(afterMs)
    throw trouble
  }

  #unavailable(afterMs: number): TryTaken {
    if (!this.#facts.lenient) return denied('unavailable', afterMs)
    this.counts.unavailable++
    return ALLOWED
  }

  #shadowed(): TryTaken {
    this.counts.shadow++
    return SHADOWED
  }

  // Drawing

  /** It runs low: more comes before it has run out. */
  #ahead(): void {
    if (this.#drawing !== null) return
    const nowMs = this.#core.clocks.monotonicMs()
    if (nowMs - this.#drawnMs < DRAW_EVERY_MS || this.#scarcity.leftMs(1, nowMs) > 0) return
    this.#draw(Math.max(1, this.#advance()), 1, nowMs)
  }

  /** So many more are to be here. */
  #advance(): number {
    return Math.max(0, Math.min(this.#demand.ahead, this.#facts.ahead) - this.peek())
  }

  /** `least`: fewer are of no use yet. */
  #draw(tokens: number, least: number, nowMs: number): void {
    this.#demand.measure(nowMs)
    const waited = this.#waiting.length > 0
    if (this.#drawing !== null || this.#closed || this.#pausedUntilMs(waited) > nowMs) return
    this.#drawnMs = nowMs
    const { calls, connections } = this.#core
    let asked: Tab | null = null
    let connection = 0
    const body = () => {
      connection = connections.opened
      asked = this.#tab !== null && this.#tab.connection === connection ? this.#tab : null
      const { limit } = this.#facts
      const wanted = limit > 0 ? Math.max(least, Math.min(tokens, limit)) : tokens
      return [this.name, wanted, Math.min(least, wanted), ...this.#teller.report(asked)]
    }
    const told = (code: number, fields: readonly unknown[], mark: Mark) => {
      this.#drawEnded()
      if (code === 0) this.#answered(fields as DrawnFields, mark, connection, least, nowMs)
      else this.#failed(outcomeError(code, fields))
    }
    const lost = (error: LeaseholdError) => {
      this.#drawEnded()
      this.#failed(error)
    }
    this.#drawing = new DrawCall(body, told, lost, waited)
    this.#drawing.criticality = mostCritical(this.#waiting)
    this.#core.wheel.start(this.#drawTimeout, UNAVAILABLE_MS)
    calls.submit(this.#drawing, nowMs + DRAW_MS_MAX)
  }

  #drawEnded(): void {
    this.#drawing = null
    this.#unanswered = false
    this.#core.wheel.clear(this.#drawTimeout)
  }

  /** After an error that no waiting mends, who waits asks all the same: a quota that was not there may have been made. */
  #pausedUntilMs(waited: boolean): number {
    return waited && this.#trouble?.retryable === false ? 0 : this.#troubleUntilMs
  }

  #answered(fields: DrawnFields, mark: Mark, connection: number, least: number, askedMs: number): void {
    const nowMs = this.#core.clocks.monotonicMs()
    const [number, granted, validForMs, retryAfterMs] = fields
    this.#facts.heard(fields, askedMs)
    this.#heardMs = nowMs
    this.#trouble = null
    this.#troubleUntilMs = 0
    let came = 0
    if (number !== 0) {
      if (this.#tab?.number !== number || this.#tab.connection !== connection) {
        this.#before = this.#tab
        this.#tab = new Tab(number, connection, mark)
      }
      came = this.#tab.granted(granted, validForMs, this.#core.pace.drift, mark)
      this.#teller.holds(this.#tab, nowMs)
    }
    this.#scarcity.heard(came > 0 ? 1 : least, retryAfterMs, nowMs)
    this.#next(nowMs)
  }

  #failed(error: LeaseholdError): void {
    const nowMs = this.#core.clocks.monotonicMs()
    this.#trouble = error
    this.#troubleUntilMs = nowMs + Math.max(UNAVAILABLE_MS, error.retryAfterMs ?? 0)
    if (!error.retryable) {
      this.#facts.forget()
      for (const one of this.#waiting.splice(0)) one.failed(error)
    }
    this.#next(nowMs)
  }

  // Those who wait

  /** In order: whoever can be served, is; the first who cannot keeps the others behind him. Then more is drawn, or the moment for that awaited. */
  #next(nowMs: number): void {
    const { wheel } = this.#core
    const waiting = this.#waiting
    wheel.checkStall()
    while (waiting.length > 0 && this.#serve(waiting[0]!, nowMs)) waiting.shift()
    this.#giveUpLate(nowMs)
    const [first] = waiting
    if (first === undefined) {
      this.#hold(false)
      wheel.clear(this.#alarm)
      return
    }
    const least = this.#lackedBy(first)
    let againMs = Math.max(this.#pausedUntilMs(true), this.#askMs(first, nowMs))
    if (againMs <= nowMs) {
      this.#draw(this.#lacking(), least, nowMs)
      againMs = nowMs + DRAW_MS_MAX
    }
    wheel.set(this.#alarm, againMs)
  }

  /** False where it has to wait on. */
  #serve(one: Waiting, nowMs: number): boolean {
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
  #lets({ tokens, done }: Waiting): void {
    this.counts.unavailable++
    done({ taken: tokens, how: 'unavailable' })
  }

  /** So many more, and it is served. */
  #lackedBy({ least }: Waiting): number {
    return Math.max(0, least - this.peek())
  }

  /** When it is time to ask for it. What was known of a limit below it says nothing of when. */
  #askMs(one: Waiting, nowMs: number): number {
    return this.#facts.exceededBy(one.least) ? nowMs : this.#scarcity.askMs(this.#lackedBy(one), nowMs)
  }

  /** Whoever cannot have it in time hears so at once; whose time is over without a word from any member, that nobody can say. */
  #giveUpLate(nowMs: number): void {
    for (let at = this.#waiting.length - 1; at >= 0; at--) {
      const one = this.#waiting[at]!
      const doubtful = this.#facts.exceededBy(one.least)
      const emptyMs = doubtful ? 0 : this.#scarcity.leftMs(this.#lackedBy(one), nowMs)
      if (one.timeout.deadlineMs > nowMs + emptyMs) continue
      this.#waiting.splice(at, 1)
      const told = one.scarce || this.#heardMs >= one.sinceMs
      if (emptyMs > 0 || (told && this.#trouble === null && !this.#unanswered)) {
        one.failed(exceeded(this.name, Math.max(emptyMs, COLD_RETRY_MS)))
      } else if (this.#facts.lenient) this.#lets(one)
      else one.failed(this.#trouble ?? silent(this.name))
    }
  }

  #lacking(): number {
    let tokens = this.#advance()
    for (const one of this.#waiting) tokens += one.tokens
    return Math.max(1, tokens - this.peek())
  }

  /** The process stays alive while somebody waits, also where no request is under way. */
  #hold(on: boolean): void {
    this.#core.calls.setAwake(this, on)
  }
}
