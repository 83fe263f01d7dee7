/**
 * The quotas of one member. It decides from tokens that it has drawn, passes tokens on to clients that decide by themselves, and draws for
 * all its quotas together, one draw at a time. A token is spent or passed on only after its draw was committed, and within the tab's time
 * as this member's clock, less drift, has it. Must never say that a token was spent or returned which somebody may still spend.
 */
import {
  DRAW_STOCK,
  type DrawRequest,
  type KeyChange,
  LIMITS,
  QUOTA_FORMAT,
  TAKE,
  type TakeItem,
  type TakeRequest,
  type TopQuery,
} from '@leasehold/protocol'
import type { Clock, Random, Telemetry } from '../ports/index.js'
import type { Drawn, Recipient, Replica } from '../replica/index.js'
import { ConfirmedRejections } from './confirmed-rejections.js'
import { AdjustmentHandler } from './keyed/adjustment-handler.js'
import { resolveKeyOverride } from './keyed/key-overrides.js'
import { KeyedLimiter } from './keyed/keyed-limiter.js'
import { underPlan } from './keyed/plans.js'
import type { KeyFiles } from './keyed/store/persistence.js'
import { QUOTA_LIMITS as L } from './limits.js'
import { CROWDED, GOING, LATE } from './messages.js'
import { Peeks } from './peek.js'
import type { QuotaService, Top } from './quota-service.js'
import { Answers } from './replies.js'
import { Account } from './shared/account.js'
import { Accounts } from './shared/accounts.js'
import { claimsOf } from './shared/claims.js'
import { Dispenser } from './shared/dispenser.js'
import { type Ask, Asks, type Need, newAsk, OWED } from './shared/pending-requests.js'
import { QueueService } from './shared/queue-service.js'
import { Rules } from './validation.js'

export interface QuotasOptions {
  readonly replica: Replica
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  /** Active keys that have an exact bucket each; the default is QUOTA_LIMITS.keyBucketsMax. */
  readonly keysMax?: number
  /** Where buckets of slow limits are kept; left out: nowhere. */
  readonly keyFiles?: KeyFiles
}

export class MemberQuotas implements QuotaService {
  readonly #replica: Replica
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #accounts: Accounts
  readonly #asks = new Asks()
  readonly #answers: Answers
  readonly #rules: Rules
  readonly #doubts: ConfirmedRejections
  readonly #serving: Dispenser
  readonly #queues: QueueService
  readonly #keys: KeyedLimiter
  readonly #peeks: Peeks
  readonly #changing: AdjustmentHandler
  readonly #stops: (() => void)[]
  /** The draw under way, and when it was asked for; 0: none. */
  #seq = 0
  #drawnMs = 0
  #disarm: (() => void) | null = null
  /** The timer of the next draw that a queue needs, and when it fires. */
  #disarmQueues: (() => void) | null = null
  #queuesDueMs = Number.POSITIVE_INFINITY
  #ticking: (() => void) | null = null
  #draining = false
  #closed = false
  #idle: (() => void) | null = null

  constructor(options: QuotasOptions) {
    const { replica, clock, random, telemetry, keysMax = L.keyBucketsMax, keyFiles } = options
    this.#replica = replica
    this.#clock = clock
    this.#accounts = new Accounts(replica)
    this.#answers = new Answers(random)
    this.#rules = new Rules(replica)
    this.#doubts = new ConfirmedRejections(replica, this.#answers)
    this.#serving = new Dispenser(this.#answers, this.#rules)
    this.#queues = new QueueService(this.#serving, this.#rules)
    this.#telemetry = telemetry
    const shared = (seq: number) => this.#shared(seq)
    this.#keys = new KeyedLimiter({ ...options, keysMax, files: keyFiles ?? null, asks: this.#asks, shared })
    const parts = { replica, accounts: this.#accounts, answers: this.#answers, rules: this.#rules, keys: this.#keys }
    this.#peeks = new Peeks(parts)
    this.#changing = new AdjustmentHandler({ ...parts, doubts: this.#doubts })
    this.#stops = [replica.onDrawn((drawn) => this.#drawn(drawn))]
  }

  // As the front door sees it

  take(request: TakeRequest, to: Recipient, id: number, attempt: number, deadlineMs: number, sure = false): void {
    const nowMs = this.#clock.monotonicMs()
    const { mode } = request
    const items = this.#rules.fitted(request)
    const fault = this.#draining ? GOING : this.#rules.fault(items)
    if (fault !== null) {
      const again = sure ? null : () => this.take(request, to, id, attempt, deadlineMs, true)
      this.#doubts.refuse(fault, to, id, attempt, again)
      return
    }
    if (mode === TAKE.peek) {
      this.#peeks.peek(items[0]!, to, id, attempt, nowMs)
      this.#tick()
      return
    }
    const alone = items.length === 1 ? resolveKeyOverride(this.#replica, items[0]!) : null
    if (alone !== null && alone.key !== null) {
      const view = this.#replica.state.quota(alone.quota)!
      this.#keys.count(alone, nowMs)
      const share = mode === TAKE.all ? this.#keys.here(view, alone, nowMs) : null
      if (share !== null && (share.granted > 0 || !view.spec.shadow)) {
        const own = underPlan(view, alone.plan)
        const { granted, remaining, retryAfterMs, fullMs } = share
        if (granted > 0) this.#answers.admitted(to, id, attempt, own, granted, remaining, 'key', undefined, fullMs)
        else this.#answers.exceed(to, id, attempt, own, Math.max(retryAfterMs, L.cycleMsMin), remaining, fullMs)
        return
      }
    }
    const needs = this.#needsOf(items, mode === TAKE.upTo, nowMs)
    if (needs === null) {
      this.#answers.refuse(to, id, attempt, 'OVERLOADED', CROWDED)
      return
    }
    const ask = newAsk(needs, to, id, attempt, deadlineMs, nowMs, null)
    const first = this.#serving.mayServe(ask)
    if (first) this.#keys.fetch(ask, nowMs)
    if (first && this.#serving.serve(ask, nowMs)) this.#watchLow(needs, nowMs)
    else this.#wait(ask, nowMs)
  }

  draw(
    request: DrawRequest,
    session: object,
    to: Recipient,
    id: number,
    attempt: number,
    deadlineMs: number,
    sure = false,
  ): void {
    const nowMs = this.#clock.monotonicMs()
    const { quota, least, tab: number, spent, returned } = request
    const fault = this.#draining && request.wanted > 0 ? GOING : this.#rules.drawFault(quota, Math.max(1, least))
    // Who asks for more than there can ever be hears how much that is: others of the same client may want less.
    const never = fault?.never !== undefined
    if (fault !== null && !(sure && never)) {
      const again = sure ? null : () => this.draw(request, session, to, id, attempt, deadlineMs, true)
      this.#doubts.refuse(fault, to, id, attempt, again)
      return
    }
    const account = this.#accounts.of(quota, nowMs)
    const wanted = Math.min(request.wanted, this.#rules.mostOf(account.view))
    account.freeAt(nowMs)
    const tab = this.#serving.tabs.find(session, account)
    if (tab !== null && tab.number === number) account.reported(tab, spent, returned)
    // Its client has let go of it, and would take what it had then for new tokens.
    else if (tab !== null && tab.granted === tab.spent + tab.returned) tab.over = true
    this.#tick()
    const waitMs = request.waitMs ?? this.#impliedWaitMs(account, session, wanted, nowMs)
    const plain = { account, tokens: wanted, least: Math.max(1, Math.min(least, wanted)) }
    const need = waitMs === DRAW_STOCK && wanted > 0 ? this.#stockNeed(account, session, plain, nowMs) : plain
    const ask = newAsk([need], to, id, attempt, deadlineMs, nowMs, session)
    const empty = need.tokens === 0 || never
    const queues = waitMs !== undefined && waitMs > 0 && !empty && !account.view.spec.shadow
    if (!queues && (wanted > 0 || waitMs !== undefined)) this.#queues.leave(account, session, nowMs)
    if (!empty && need === plain) account.asks(wanted, need.least, nowMs)
    const here = account.free >= need.tokens && account.endMs - nowMs >= L.passOnMsMin
    if (empty) this.#serving.answerClient(ask, 0, nowMs)
    else if (queues && (here || !this.#cannotSay(nowMs))) this.#queues.join(account, ask, waitMs, nowMs)
    else if (here && this.#serving.mayServe(ask)) this.#serving.serve(ask, nowMs)
    else this.#wait(ask, nowMs)
    if (this.#queues.accounts.has(account)) this.#schedule(account, nowMs)
  }

  /** A client of 0.2.0 cannot ask for a place. It is given one while others wait, or they would get every token. */
  #impliedWaitMs(account: Account, session: object, wanted: number, nowMs: number): number | undefined {
    if (wanted === 0 || !account.answered.has(session)) return undefined
    return account.isContended(nowMs) || account.queue.get(session) !== undefined ? Number.POSITIVE_INFINITY : undefined
  }

  /** What to draw so that a client holds its stock. One token at least, because only a grant extends the tab. */
  #stockNeed(account: Account, session: object, { tokens, least }: Need, nowMs: number): Need {
    const stock = { tokens, cost: least }
    const allowed = this.#serving.stockOf(account, session, stock, nowMs)
    if (allowed === 0) return { account, tokens: 0, least: 1, stock }
    if (account.endMs - nowMs < LIMITS.quotaGrantMs / 2) account.giveBack()
    return { account, tokens: Math.max(1, allowed - this.#serving.heldBy(account, session)), least: 1, stock }
  }

  change(change: KeyChange, to: Recipient, id: number, attempt: number): void {
    this.#tick()
    this.#changing.change(change, to, id, attempt, () => this.#clock.monotonicMs())
  }

  detach(to: Recipient): void {
    this.#asks.settle((ask) => ask.to === to)
    this.#queues.detach(to)
    this.#serving.tabs.forget(to)
    this.#doubts.forget(to)
    this.#answers.forget(to)
  }

  top(query: TopQuery): Top {
    return this.#keys.top(query, this.#clock.monotonicMs())
  }

  /** What was kept on disk of limits by key. To be called once the state is there, before anybody asks. */
  load(): Promise<void> {
    return this.#keys.load(this.#clock.monotonicMs())
  }

  async close(untilMs: number): Promise<void> {
    this.#draining = true
    const nowMs = this.#clock.monotonicMs()
    this.#asks.settle((ask) => {
      this.#answers.refuse(ask.to, ask.id, ask.attempt, GOING.code, GOING.message)
      return true
    })
    this.#queues.clear((ask) => this.#answers.refuse(ask.to, ask.id, ask.attempt, GOING.code, GOING.message))
    this.#answers.flush()
    for (const account of this.#accounts.all()) if (account.freeAt(nowMs) > 0) account.giveBack()
    const owes = () => this.#seq !== 0 || [...this.#accounts.all()].some((account) => account.unreported)
    if (!this.#closed && owes() && this.#replica.leaderPeer !== null) {
      let disarm = () => {}
      const late = new Promise<void>((resolve) => {
        disarm = this.#clock.after(Math.max(0, untilMs - nowMs), resolve)
      })
      const done = new Promise<void>((resolve) => {
        this.#idle = () => {
          if (!owes()) resolve()
        }
      })
      this.#send(nowMs)
      await Promise.race([done, late])
      disarm()
    }
    this.#closed = true
    this.#disarm?.()
    this.#disarmQueues?.()
    this.#ticking?.()
    for (const stop of this.#stops) stop()
    await this.#keys.close(this.#clock.monotonicMs())
  }

  /** Null: too many keys are asked for. */
  #needsOf(items: readonly TakeItem[], upTo: boolean, nowMs: number): readonly Need[] | null {
    const needs: Need[] = []
    this.#tick()
    for (const item of items) {
      const taken = resolveKeyOverride(this.#replica, item)
      const { quota, key, cost } = taken
      const purse = key === null ? this.#accounts.of(quota, nowMs) : this.#keys.account(taken, nowMs)
      if (purse === null) return null
      if (key !== null && items.length > 1) this.#keys.count(item, nowMs)
      if (purse instanceof Account) purse.asks(cost, upTo ? 1 : cost, nowMs)
      const same = needs.findIndex(({ account }) => account === purse)
      const tokens = same < 0 ? cost : cost + needs[same]!.tokens
      needs[same < 0 ? needs.length : same] = { account: purse, tokens, least: upTo ? 1 : tokens }
    }
    return needs
  }

  #wait(ask: Ask, nowMs: number): void {
    const rides = this.#ridesWithQueue(ask, nowMs)
    if (!rides && this.#deniedFor(ask, nowMs)) return
    if ((ask.owed & OWED.draw) !== 0 && this.#cannotSay(nowMs)) this.#serving.withoutLeader(ask)
    else if (this.#asks.count >= L.waitingMax) this.#answers.refuse(ask.to, ask.id, ask.attempt, 'OVERLOADED', CROWDED)
    else {
      this.#asks.add(ask)
      if ((ask.owed & OWED.draw) !== 0 && !rides) this.#soon()
      else this.#tick()
      if ((ask.owed & OWED.keys) !== 0) this.#keys.soon()
    }
  }

  /** A queue of the same quota draws soon. The request competes in that draw; between such draws it would never find a token. */
  #ridesWithQueue({ needs, session }: Ask, nowMs: number): boolean {
    const { account } = needs[0]!
    if (needs.length > 1 || !(account instanceof Account) || !this.#queues.accounts.has(account)) return false
    if (session !== null && !account.answered.has(session)) return false
    return account.exhaustedUntilMs > 0 && account.queue.dueMs <= nowMs + L.cycleMsMax
  }

  /** It is known that there is not enough before a moment: no draw is needed for that. */
  #deniedFor(ask: Ask, nowMs: number): boolean {
    if (this.#serving.untilMs(ask) <= nowMs || this.#rules.cameBack(ask.needs, nowMs)) return false
    this.#serving.deny(ask, nowMs)
    return true
  }

  /** Nobody leads, or nobody answers. */
  #cannotSay(nowMs: number): boolean {
    if (this.#seq !== 0) return nowMs - this.#drawnMs >= L.unavailableMs
    return this.#replica.leaderPeer === null && !this.#replica.ready
  }

  // The cycle

  /** What was spent left little: more is drawn before it runs out. */
  #watchLow(needs: readonly Need[], nowMs: number): void {
    for (const { account } of needs) {
      if (!(account instanceof Account)) continue
      if (account.free < account.lowTokens && nowMs - account.drawnMs >= account.cycleMs) this.#soon()
    }
  }

  #soon(): void {
    this.#tick()
    if (this.#seq === 0) this.#disarm ??= this.#clock.after(L.drawGatherMs, this.#due)
  }

  readonly #due = (): void => {
    this.#disarm = null
    this.#send(this.#clock.monotonicMs())
  }

  /** Arms the timer for the draw that this queue needs, unless it is armed for an earlier one. */
  #schedule({ queue }: Account, nowMs: number): void {
    const gatherMs = queue.paceMs < L.cycleMsMin ? 0 : L.drawGatherMs
    const dueMs = Math.max(queue.dueMs, nowMs + gatherMs)
    if (this.#seq !== 0 || this.#closed || dueMs >= this.#queuesDueMs) return
    this.#disarmQueues?.()
    this.#queuesDueMs = dueMs
    const fire = () => {
      this.#queuesDueMs = Number.POSITIVE_INFINITY
      this.#send(this.#clock.monotonicMs(), dueMs)
    }
    // A timer takes a millisecond even for no delay, which a bucket of one token would lose with every take.
    if (dueMs > nowMs) this.#disarmQueues = this.#clock.after(dueMs - nowMs, fire)
    else this.#clock.next(fire)
  }

  /** Asks for all that is waited for and wanted in advance, and says what became of what was drawn. Includes the queues that are due by `dueMs`. */
  #send(nowMs: number, dueMs = nowMs): void {
    const { run, drawing, state } = this.#replica
    if (this.#seq !== 0 || this.#closed || drawing || run === null || state.format < QUOTA_FORMAT) return
    const members = Math.max(1, state.configuration?.voters.length ?? 1)
    const busy = this.#draining ? [] : this.#accounts.all()
    const queued = [...this.#queues.accounts].filter(
      ({ queue, waiting }) => waiting > 0 || queue.dueMs <= Math.max(nowMs, dueMs),
    )
    const { wants, asks } = claimsOf(queued, this.#asks.all, busy, members, nowMs)
    const reports = []
    for (const account of this.#accounts.all()) {
      account.freeAt(nowMs)
      if (reports.length >= LIMITS.drawQuotasMax) break
      const report = account.report()
      if (report !== null) reports.push(report)
      if (report !== null || wants.has(account)) account.drawnMs = nowMs
    }
    if (wants.size === 0 && reports.length === 0) return
    // Validity counts from here, whenever and however often it is sent.
    this.#drawnMs = nowMs
    this.#seq = this.#replica.draw(reports, [...wants.values()])
    for (const ask of asks) ask.seq = this.#seq
  }

  #drawn(drawn: Drawn | null): void {
    const nowMs = this.#clock.monotonicMs()
    this.#answers.outside = true
    if (drawn === null) this.#missed(nowMs)
    else if (drawn.seq === this.#seq) this.#outcome(drawn, nowMs)
    this.#answers.outside = false
    this.#answers.flush()
    this.#idle?.()
    if (this.#asks.all.some((ask) => !this.#ridesWithQueue(ask, nowMs)) || this.#owed(nowMs)) this.#soon()
    for (const account of this.#queues.accounts) this.#schedule(account, nowMs)
  }

  #outcome({ outcomes }: Drawn, nowMs: number): void {
    const seq = this.#seq
    this.#seq = 0
    for (const outcome of outcomes) {
      const account = this.#accounts.get(outcome.quota)
      if (account === undefined) continue
      const endMs = this.#drawnMs + Math.floor(outcome.validMs * (1 - this.#replica.drift)) - 2
      account.took(outcome, this.#replica.state.flowsOf(outcome.quota), this.#drawnMs, endMs, nowMs)
    }
    const asked = this.#asks.all.filter((ask) => ask.seq === seq)
    for (const ask of asked) ask.owed &= ~OWED.draw
    for (const { quota } of outcomes) {
      const account = this.#accounts.get(quota)
      if (account !== undefined && this.#queues.accounts.has(account)) this.#queues.serve(account, asked, nowMs)
    }
    this.#serving.shareOut(this.#asks, asked, nowMs)
  }

  /** What was asked for under keys is answered. */
  #shared(keySeq: number): void {
    const nowMs = this.#clock.monotonicMs()
    const asked = this.#asks.all.filter((ask) => ask.keySeq === keySeq)
    for (const ask of asked) ask.owed &= ~OWED.keys
    this.#answers.outside = true
    this.#serving.shareOut(this.#asks, asked, nowMs)
    this.#answers.outside = false
    this.#answers.flush()
  }

  /** A snapshot took the state's place: what was drawn meanwhile cannot be told from what was spent. It is let go, and ends by itself. */
  #missed(nowMs: number): void {
    if (this.#seq === 0 || this.#replica.drawing) return
    const seq = this.#seq
    this.#seq = 0
    for (const ask of this.#asks.all) if (ask.seq === seq) ask.seq = 0
    for (const { queue } of this.#queues.accounts) queue.lost()
    for (const account of this.#accounts.all()) account.freeAt(nowMs)
  }

  #tick(): void {
    if (this.#ticking !== null || this.#closed) return
    this.#ticking = this.#clock.every(L.tickMs, () => this.#look(), 0)
  }

  /** Reports what is due, lets go of what is idle, and answers those who waited for too long. */
  #look(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#answers.outside = true
    const silent = this.#cannotSay(nowMs)
    this.#asks.settle((ask) => {
      if (nowMs >= ask.deadlineMs) this.#answers.refuse(ask.to, ask.id, ask.attempt, 'OVERLOADED', LATE)
      else if (silent && (ask.owed & OWED.draw) !== 0) this.#serving.withoutLeader(ask)
      else if ((ask.owed & OWED.keys) !== 0 && nowMs - ask.sinceMs >= L.unavailableMs) this.#serving.withoutLeader(ask)
      else return false
      return true
    })
    if (silent) this.#queues.clear((ask) => this.#serving.withoutLeader(ask))
    this.#queues.tick(nowMs)
    this.#answers.outside = false
    this.#answers.flush()
    this.#keys.look(nowMs)
    let active = this.#seq !== 0 || this.#asks.count > 0 || this.#keys.waiting
    for (const account of this.#accounts.all()) {
      account.measure(nowMs)
      const idleMs = account.isContended(nowMs) ? L.cycleMsMax : L.idleMs
      if (nowMs - account.usedMs >= idleMs && account.freeAt(nowMs) > 0) account.giveBack()
      if (account.isActive(nowMs)) active = true
      else this.#accounts.forget(account)
    }
    this.#telemetry.gauge('quota_admitted_shadow', this.#serving.shadowed)
    this.#telemetry.gauge('quota_admitted_unavailable', this.#serving.unavailable)
    const unclaimed =
      this.#seq === 0 && this.#asks.all.some((ask) => (ask.owed & OWED.draw) !== 0 && !this.#ridesWithQueue(ask, nowMs))
    if (this.#owed(nowMs)) this.#send(nowMs)
    else if (unclaimed) this.#soon()
    for (const account of this.#queues.accounts) this.#schedule(account, nowMs)
    if (active) return
    this.#ticking?.()
    this.#ticking = null
  }

  /** A draw is due, also where nobody waits. */
  #owed(nowMs: number): boolean {
    for (const account of this.#accounts.all()) {
      if (nowMs - account.drawnMs < account.cycleMs) continue
      if (account.unreported || (account.free < account.lowTokens && account.exhaustedUntilMs <= nowMs)) return true
    }
    return false
  }
}

export function createQuotas(options: QuotasOptions): MemberQuotas {
  return new MemberQuotas(options)
}
