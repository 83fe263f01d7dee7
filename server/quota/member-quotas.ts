/**
 * A member's quota service. It admits takes from tokens that it has drawn, grants tokens to clients that spend them
 * locally, and draws for all of its quotas together, one draw at a time. Per-key takes go through KeyedLimiter,
 * and bypass the log.
 *
 * A token of a shared quota is spent or granted only after its draw is committed, and before its allotment expires on
 * this member's clock, allowing for drift. A token that a client may still spend is never reported as spent or
 * returned.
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
import type { DrawResult, Recipient, Replica } from '../replica/index.js'
import { ConfirmedRejections } from './confirmed-rejections.js'
import { Dispenser, failsOpen } from './dispenser.js'
import type { AdjustmentOutcome } from './keyed/adjustment-forwarder.js'
import { KeyedLimiter } from './keyed/keyed-limiter.js'
import { resolveKeyOverride, withPlan } from './keyed/plans.js'
import type { KeyResult } from './keyed/store/bucket-store.js'
import type { KeyFiles } from './keyed/store/persistence.js'
import { QUOTA_LIMITS as L } from './limits.js'
import { AWAITING, type Need, newTokenRequest, PendingTokenRequests, type TokenRequest } from './pending-requests.js'
import type { ClientSession, QuotaService, Top } from './quota-service.js'
import {
  DEADLINE_PASSED,
  LEADER_UNAVAILABLE,
  QuotaReplies,
  type ReplyTarget,
  SHUTTING_DOWN,
  TOO_MANY_WAITING,
} from './replies.js'
import { Account, refillWaitMs } from './shared/account.js'
import { Accounts } from './shared/accounts.js'
import { collectDemands } from './shared/demands.js'
import { QueueService } from './shared/queue-service.js'
import { PauseNotifier, pausedMsOf, suspensionOf } from './suspensions.js'
import { QuotaValidator } from './validation.js'

export interface QuotasOptions {
  readonly replica: Replica
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  /** Maximum number of per-key buckets. Defaults to `QUOTA_LIMITS.keyBucketsMax`. */
  readonly keysMax?: number
  /** Where per-key buckets are persisted. Without it they are kept only in memory. */
  readonly keyFiles?: KeyFiles
}

export class MemberQuotas implements QuotaService {
  readonly #replica: Replica
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #accounts: Accounts
  readonly #pending = new PendingTokenRequests()
  readonly #replies: QuotaReplies
  readonly #validator: QuotaValidator
  readonly #rejections: ConfirmedRejections
  readonly #dispenser: Dispenser
  readonly #queues: QueueService
  readonly #keyed: KeyedLimiter
  readonly #pauseNotifier: PauseNotifier
  readonly #unsubscribe: () => void
  /** The sequence number of the draw in flight, or 0 if there is none. */
  #drawSeq = 0
  /** When the last draw was sent. */
  #drawSentMs = 0
  #cancelDraw: (() => void) | null = null
  /** Cancels the timer for the next draw that a wait queue needs, which fires at `#queuesDueMs`. */
  #cancelQueueDraw: (() => void) | null = null
  #queuesDueMs = Number.POSITIVE_INFINITY
  #stopTicking: (() => void) | null = null
  #draining = false
  #closed = false
  #onDrawDone: (() => void) | null = null

  constructor(options: QuotasOptions) {
    const { replica, clock, random, telemetry, keysMax = L.keyBucketsMax, keyFiles } = options
    this.#replica = replica
    this.#clock = clock
    this.#accounts = new Accounts(replica)
    this.#replies = new QuotaReplies(random)
    this.#validator = new QuotaValidator(replica)
    this.#rejections = new ConfirmedRejections(replica, this.#replies)
    this.#dispenser = new Dispenser(this.#replies, this.#validator)
    this.#queues = new QueueService(this.#dispenser, this.#validator)
    this.#pauseNotifier = new PauseNotifier(replica)
    this.#telemetry = telemetry
    const onResults = (seq: number) => this.#handleKeyResults(seq)
    this.#keyed = new KeyedLimiter({ ...options, keysMax, files: keyFiles ?? null, pending: this.#pending, onResults })
    this.#unsubscribe = replica.onDrawn((drawn) => this.#handleDrawn(drawn))
  }

  // Requests

  /** `confirmed` is true when the request is retried after a read barrier; see ConfirmedRejections. */
  take(request: TakeRequest, to: Recipient, id: number, attempt: number, deadlineMs: number, confirmed = false): void {
    const nowMs = this.#clock.monotonicMs()
    const target = { to, id, attempt }
    const { mode } = request
    const items = this.#validator.clampItems(request)
    const rejection = this.#draining ? SHUTTING_DOWN : this.#validator.validate(items)
    if (rejection !== null) {
      const retry = confirmed ? null : () => this.take(request, to, id, attempt, deadlineMs, true)
      this.#rejections.reject(target, rejection, retry)
      return
    }
    if (this.#rejectIfSuspended(items, target, nowMs)) return
    if (mode === TAKE.peek || mode === TAKE.check) {
      this.#peek(items[0]!, mode === TAKE.check, target, nowMs)
      this.#startTicking()
      return
    }
    const single = items.length === 1 ? resolveKeyOverride(this.#replica, items[0]!) : null
    if (single !== null && single.key !== null) {
      const view = this.#replica.state.quota(single.quota)!
      this.#keyed.recordDemand(single, nowMs)
      const result = mode === TAKE.all ? this.#keyed.takeLocally(view, single, nowMs) : null
      if (result !== null && (result.granted > 0 || !view.spec.shadow)) {
        const planView = withPlan(view, single.plan)
        const { granted, remaining, retryAfterMs, fullMs } = result
        if (granted > 0) this.#replies.admitted(target, planView, granted, remaining, 'key', undefined, fullMs)
        else this.#replies.exceeded(target, planView, Math.max(retryAfterMs, L.cycleMsMin), remaining, fullMs)
        return
      }
    }
    const needs = this.#resolveNeeds(items, mode === TAKE.upTo, nowMs)
    if (needs === null) {
      this.#replies.reject(target, TOO_MANY_WAITING)
      return
    }
    const pending = newTokenRequest(needs, target, deadlineMs, nowMs, null, items)
    const isFirst = this.#dispenser.isFirstInLine(pending)
    if (isFirst) this.#keyed.fetchLocally(pending, nowMs)
    if (isFirst && this.#dispenser.serve(pending, nowMs)) this.#prefetchIfLow(needs, nowMs)
    else this.#wait(pending, nowMs)
  }

  draw(
    request: DrawRequest,
    session: ClientSession,
    to: Recipient,
    id: number,
    attempt: number,
    deadlineMs: number,
    confirmed = false,
  ): void {
    const nowMs = this.#clock.monotonicMs()
    const target = { to, id, attempt }
    const { quota, least, allotmentId, spent, returned } = request
    const rejection =
      this.#draining && request.wanted > 0 ? SHUTTING_DOWN : this.#validator.validateDraw(quota, Math.max(1, least))
    // A cost that is too large gets an empty grant that reports the maximum: the client's other takes may cost less.
    const tooLarge = rejection?.tooLarge !== undefined
    if (rejection !== null && !(confirmed && tooLarge)) {
      const retry = confirmed ? null : () => this.draw(request, session, to, id, attempt, deadlineMs, true)
      this.#rejections.reject(target, rejection, retry)
      return
    }
    const account = this.#accounts.open(quota, nowMs)
    const wanted = Math.min(request.wanted, this.#validator.maxCost(account.view))
    account.freeAt(nowMs)
    const allotment = this.#dispenser.allotments.find(session, account)
    if (allotment !== null && allotment.id === allotmentId) account.applyClientReport(allotment, spent, returned)
    // The client has dropped this allotment, and would mistake its cumulative counts for new tokens.
    else if (allotment !== null && allotment.granted === allotment.spent + allotment.returned) allotment.expired = true
    this.#startTicking()
    this.#pauseNotifier.track(quota, session, nowMs)
    const waitMs = request.waitMs ?? this.#impliedWaitMs(account, session, wanted, nowMs)
    const plain = { account, tokens: wanted, least: Math.max(1, Math.min(least, wanted)) }
    const need = waitMs === DRAW_STOCK && wanted > 0 ? this.#stockNeed(account, session, plain, nowMs) : plain
    const pending = newTokenRequest([need], target, deadlineMs, nowMs, session)
    if (this.#replyIfSuspended(pending, nowMs)) return
    const empty = need.tokens === 0 || tooLarge
    const shouldQueue = waitMs !== undefined && waitMs > 0 && !empty && !account.view.spec.shadow
    if (!shouldQueue && (wanted > 0 || waitMs !== undefined)) this.#queues.leave(account, session, nowMs)
    if (!empty && need === plain) account.recordDemand(wanted, need.least, nowMs)
    const hasTokens = account.free >= need.tokens && account.endMs - nowMs >= L.grantMsMin
    if (empty) this.#dispenser.replyToClient(pending, 0, nowMs)
    else if (shouldQueue && (hasTokens || !this.#isUnavailable(nowMs)))
      this.#queues.join(account, pending, waitMs, nowMs)
    else if (hasTokens && this.#dispenser.isFirstInLine(pending)) this.#dispenser.serve(pending, nowMs)
    else this.#wait(pending, nowMs)
    if (this.#queues.accounts.has(account)) this.#scheduleQueueDraw(account, nowMs)
  }

  /** A 0.2.0 client cannot ask to be queued. It is queued while others wait, or they would get every token. */
  #impliedWaitMs(account: Account, session: object, wanted: number, nowMs: number): number | undefined {
    if (wanted === 0 || !account.repliedSessions.has(session)) return undefined
    return account.isContended(nowMs) || account.queue.get(session) !== undefined ? Number.POSITIVE_INFINITY : undefined
  }

  /** What to draw to fill a client's stock. At least one token, because only a grant extends the allotment. */
  #stockNeed(account: Account, session: object, { tokens, least }: Need, nowMs: number): Need {
    const stock = { tokens, cost: least }
    const allowed = this.#dispenser.allowedStock(account, session, stock, nowMs)
    if (allowed === 0) return { account, tokens: 0, least: 1, stock }
    if (account.endMs - nowMs < LIMITS.quotaGrantMs / 2) account.returnFree()
    return { account, tokens: Math.max(1, allowed - this.#dispenser.heldBy(account, session)), least: 1, stock }
  }

  change(change: KeyChange, to: Recipient, id: number, attempt: number, confirmed = false): void {
    this.#startTicking()
    const target = { to, id, attempt }
    const rejection = this.#validator.validateAdjustment(change)
    if (rejection !== null) {
      this.#rejections.reject(target, rejection, confirmed ? null : () => this.change(change, to, id, attempt, true))
      return
    }
    this.#replies.whenDone<AdjustmentOutcome>(
      (done) => this.#keyed.adjust(change, this.#clock.monotonicMs(), done),
      (outcome) =>
        'code' in outcome ? this.#replies.reject(target, outcome) : this.#replies.adjusted(target, outcome),
    )
  }

  detach(to: Recipient): void {
    this.#pending.removeIf(({ target }) => target.to === to)
    this.#queues.detach(to)
    this.#dispenser.allotments.forget(to)
    this.#rejections.forget(to)
    this.#replies.forget(to)
  }

  top(query: TopQuery): Top {
    return this.#keyed.top(query, this.#clock.monotonicMs())
  }

  /** Loads the persisted per-key buckets. Must be called after the state is recovered and before the first request. */
  load(): Promise<void> {
    return this.#keyed.load(this.#clock.monotonicMs())
  }

  /** Whether this member is still waiting for its first full sync of per-key buckets. */
  get awaitsKeys(): boolean {
    return this.#keyed.awaitsSync
  }

  async close(untilMs: number): Promise<void> {
    this.#draining = true
    const nowMs = this.#clock.monotonicMs()
    this.#pending.removeIf((pending) => {
      this.#replies.reject(pending.target, SHUTTING_DOWN)
      return true
    })
    this.#queues.clear((pending) => this.#replies.reject(pending.target, SHUTTING_DOWN))
    for (const account of this.#accounts.all()) if (account.freeAt(nowMs) > 0) account.returnFree()
    const mustReport = () => this.#drawSeq !== 0 || [...this.#accounts.all()].some((account) => account.unreported)
    if (!this.#closed && mustReport() && this.#replica.leaderPeer !== null) {
      let cancelTimeout = () => {}
      const timeout = new Promise<void>((resolve) => {
        cancelTimeout = this.#clock.after(Math.max(0, untilMs - nowMs), resolve)
      })
      const done = new Promise<void>((resolve) => {
        this.#onDrawDone = () => {
          if (!mustReport()) resolve()
        }
      })
      this.#sendDraw(nowMs)
      await Promise.race([done, timeout])
      cancelTimeout()
    }
    this.#closed = true
    this.#cancelDraw?.()
    this.#cancelQueueDraw?.()
    this.#stopTicking?.()
    this.#unsubscribe()
    await this.#keyed.close(this.#clock.monotonicMs())
  }

  /** Rejects a take, and returns true, if one of its items is paused or blocked. */
  #rejectIfSuspended(items: readonly TakeItem[], target: ReplyTarget, nowMs: number): boolean {
    const suspension = suspensionOf(this.#replica, items, nowMs)
    if (suspension === null) return false
    const { quota, plan } = resolveKeyOverride(this.#replica, suspension.item)
    const { state } = this.#replica
    // The quota that a waiting take's key is mapped to may have been deleted.
    this.#replies.suspended(
      target,
      withPlan(state.quota(quota) ?? state.quota(suspension.item.quota)!, plan),
      suspension,
    )
    return true
  }

  /** Answers a take or a draw without tokens, and returns true, if a pause or a block applies to it. */
  #replyIfSuspended(request: TokenRequest, nowMs: number): boolean {
    if (request.session === null) return this.#rejectIfSuspended(request.items, request.target, nowMs)
    const pausedMs = pausedMsOf(this.#replica, request.needs[0]!.account.name, nowMs)
    if (pausedMs > 0) this.#dispenser.replyPaused(request, pausedMs)
    return pausedMs > 0
  }

  /** Answers the requests that were paused or blocked while they waited. Call before any of them is served. */
  #dropSuspended(nowMs: number): void {
    if (!this.#replica.state.hasSuspensions) return
    this.#pending.removeIf((request) => this.#replyIfSuspended(request, nowMs))
    const paused = [...this.#queues.accounts].filter(({ name }) => pausedMsOf(this.#replica, name, nowMs) > 0)
    this.#queues.clear((request) => this.#replyIfSuspended(request, nowMs), paused)
  }

  /** Replies as a take would, without taking anything. For a key, a follower has to ask the leader. */
  #peek(item: TakeItem, mayFailOpen: boolean, target: ReplyTarget, nowMs: number): void {
    const resolved = resolveKeyOverride(this.#replica, item)
    const { quota, key, cost, plan } = resolved
    const view = this.#replica.state.quota(quota)!
    const planView = withPlan(view, plan)
    if (key === null) {
      const free = this.#accounts.open(quota, nowMs).freeAt(nowMs)
      const afterMs = refillWaitMs(this.#replica.state.flowsOf(quota), cost - free)
      this.#replies.peeked(target, planView, free + this.#validator.available(quota), afterMs, 'exact')
      return
    }
    this.#replies.whenDone<KeyResult | null>(
      (done) => this.#keyed.peek(view, resolved, nowMs, done),
      (result) => {
        if (this.#rejectIfSuspended([item], target, this.#clock.monotonicMs())) return
        if (result !== null)
          this.#replies.peeked(target, planView, result.remaining, result.retryAfterMs, 'key', result.fullMs)
        else if (mayFailOpen && failsOpen(view)) this.#replies.admitted(target, planView, 0, 0, 'unavailable')
        else this.#replies.reject(target, LEADER_UNAVAILABLE)
      },
    )
  }

  /** Resolves items to accounts, merging those that share one. Returns null if there are too many key accounts. */
  #resolveNeeds(items: readonly TakeItem[], upTo: boolean, nowMs: number): readonly Need[] | null {
    const needs: Need[] = []
    this.#startTicking()
    for (const item of items) {
      const resolved = resolveKeyOverride(this.#replica, item)
      const { quota, key, cost } = resolved
      const balance = key === null ? this.#accounts.open(quota, nowMs) : this.#keyed.openAccount(resolved, nowMs)
      if (balance === null) return null
      if (key !== null && items.length > 1) this.#keyed.recordDemand(item, nowMs)
      if (balance instanceof Account) balance.recordDemand(cost, upTo ? 1 : cost, nowMs)
      const same = needs.findIndex(({ account }) => account === balance)
      const tokens = same < 0 ? cost : cost + needs[same]!.tokens
      needs[same < 0 ? needs.length : same] = { account: balance, tokens, least: upTo ? 1 : tokens }
    }
    return needs
  }

  /** Queues a request that cannot be served from local tokens, unless it can be rejected right away. */
  #wait(pending: TokenRequest, nowMs: number): void {
    const joinsQueueDraw = this.#joinsQueueDraw(pending, nowMs)
    if (!joinsQueueDraw && this.#denyIfExhausted(pending, nowMs)) return
    if ((pending.awaiting & AWAITING.draw) !== 0 && this.#isUnavailable(nowMs))
      this.#dispenser.replyUnavailable(pending)
    else if (this.#pending.count >= L.waitingMax) this.#replies.reject(pending.target, TOO_MANY_WAITING)
    else {
      this.#pending.add(pending)
      if ((pending.awaiting & AWAITING.draw) !== 0 && !joinsQueueDraw) this.#scheduleDraw()
      else this.#startTicking()
      if ((pending.awaiting & AWAITING.keys) !== 0) this.#keyed.scheduleSend()
    }
  }

  /**
   * Whether the request should wait for the imminent draw of its quota's wait queue. It can compete for tokens in that
   * draw, whereas between such draws it would never find any.
   */
  #joinsQueueDraw({ needs, session }: TokenRequest, nowMs: number): boolean {
    const { account } = needs[0]!
    if (needs.length > 1 || !(account instanceof Account) || !this.#queues.accounts.has(account)) return false
    if (session !== null && !account.repliedSessions.has(session)) return false
    return account.exhaustedUntilMs > 0 && account.queue.dueMs <= nowMs + L.cycleMsMax
  }

  /** Denies the request without a draw, and returns true, if its tokens are known to be unavailable. */
  #denyIfExhausted(pending: TokenRequest, nowMs: number): boolean {
    if (this.#dispenser.availableAtMs(pending) <= nowMs || this.#validator.shouldRecheck(pending.needs, nowMs))
      return false
    this.#dispenser.deny(pending, nowMs)
    return true
  }

  /** Whether there is no leader, or the draw in flight is overdue. */
  #isUnavailable(nowMs: number): boolean {
    if (this.#drawSeq !== 0) return nowMs - this.#drawSentMs >= L.unavailableMs
    return this.#replica.leaderPeer === null && !this.#replica.ready
  }

  // Draws

  /** Schedules a draw if an account has fallen below its low watermark. */
  #prefetchIfLow(needs: readonly Need[], nowMs: number): void {
    for (const { account } of needs) {
      if (!(account instanceof Account)) continue
      if (account.free < account.lowWatermark && nowMs - account.lastDrawMs >= account.cycleMs) this.#scheduleDraw()
    }
  }

  #scheduleDraw(): void {
    this.#startTicking()
    if (this.#drawSeq === 0) this.#cancelDraw ??= this.#clock.after(L.drawGatherMs, this.#onDrawTimer)
  }

  readonly #onDrawTimer = (): void => {
    this.#cancelDraw = null
    this.#sendDraw(this.#clock.monotonicMs())
  }

  /** Arms the timer for the draw that this queue needs, unless it is armed for an earlier one. */
  #scheduleQueueDraw({ queue }: Account, nowMs: number): void {
    const gatherMs = queue.paceMs < L.cycleMsMin ? 0 : L.drawGatherMs
    const dueMs = Math.max(queue.dueMs, nowMs + gatherMs)
    if (this.#drawSeq !== 0 || this.#closed || dueMs >= this.#queuesDueMs) return
    this.#cancelQueueDraw?.()
    this.#queuesDueMs = dueMs
    const fire = () => {
      this.#queuesDueMs = Number.POSITIVE_INFINITY
      this.#sendDraw(this.#clock.monotonicMs(), dueMs)
    }
    // Even a zero timeout takes 1 ms, which a one-token bucket would lose on every take.
    if (dueMs > nowMs) this.#cancelQueueDraw = this.#clock.after(dueMs - nowMs, fire)
    else this.#clock.next(fire)
  }

  /** Sends a draw with usage reports, prefetches, and the demands of waiting requests and of queues due by `dueMs`. */
  #sendDraw(nowMs: number, dueMs = nowMs): void {
    const { incarnation, drawing, state } = this.#replica
    if (this.#drawSeq !== 0 || this.#closed || drawing || incarnation === null || state.format < QUOTA_FORMAT) return
    const members = Math.max(1, state.configuration?.voters.length ?? 1)
    const busy = this.#draining ? [] : this.#accounts.all()
    const queued = [...this.#queues.accounts].filter(
      ({ queue, waiting }) => waiting > 0 || queue.dueMs <= Math.max(nowMs, dueMs),
    )
    const { wants, requests: covered } = collectDemands(queued, this.#pending.all, busy, members, nowMs)
    const reports = []
    for (const account of this.#accounts.all()) {
      account.freeAt(nowMs)
      if (reports.length >= LIMITS.drawQuotasMax) break
      const report = account.takeReport()
      if (report !== null) reports.push(report)
      if (report !== null || wants.has(account)) account.lastDrawMs = nowMs
    }
    if (wants.size === 0 && reports.length === 0) return
    // The allotment's lifetime is measured from here, however late or often the draw is transmitted.
    this.#drawSentMs = nowMs
    this.#drawSeq = this.#replica.draw(reports, [...wants.values()])
    for (const pending of covered) pending.drawSeq = this.#drawSeq
  }

  #handleDrawn(drawn: DrawResult | null): void {
    const nowMs = this.#clock.monotonicMs()
    this.#replies.batch(() => {
      if (drawn === null) this.#abandonDraw(nowMs)
      else if (drawn.seq === this.#drawSeq) this.#applyDraw(drawn, nowMs)
    })
    this.#onDrawDone?.()
    if (this.#pending.all.some((pending) => !this.#joinsQueueDraw(pending, nowMs)) || this.#isDrawDue(nowMs))
      this.#scheduleDraw()
    for (const account of this.#queues.accounts) this.#scheduleQueueDraw(account, nowMs)
  }

  #applyDraw({ outcomes }: DrawResult, nowMs: number): void {
    const seq = this.#drawSeq
    this.#drawSeq = 0
    for (const outcome of outcomes) {
      const account = this.#accounts.get(outcome.quota)
      if (account === undefined) continue
      const endMs = this.#drawSentMs + Math.floor(outcome.validMs * (1 - this.#replica.drift)) - 2
      account.applyDraw(outcome, this.#replica.state.flowsOf(outcome.quota), this.#drawSentMs, endMs, nowMs)
    }
    this.#dropSuspended(nowMs)
    const batch = this.#pending.all.filter((pending) => pending.drawSeq === seq)
    for (const pending of batch) pending.awaiting &= ~AWAITING.draw
    for (const { quota } of outcomes) {
      const account = this.#accounts.get(quota)
      if (account !== undefined && this.#queues.accounts.has(account)) this.#queues.serve(account, batch, nowMs)
    }
    this.#dispenser.distribute(this.#pending, batch, nowMs)
  }

  /** Serves the requests of a per-key batch, whose results are now in their key accounts. */
  #handleKeyResults(keySeq: number): void {
    const nowMs = this.#clock.monotonicMs()
    this.#replies.batch(() => this.#dropSuspended(nowMs))
    const batch = this.#pending.all.filter((pending) => pending.keySeq === keySeq)
    for (const pending of batch) pending.awaiting &= ~AWAITING.keys
    this.#replies.batch(() => this.#dispenser.distribute(this.#pending, batch, nowMs))
  }

  /**
   * Called when a snapshot has replaced the state, so the outcome of the draw in flight is unknown. Its tokens are
   * abandoned to expire, and its requests are requested again.
   */
  #abandonDraw(nowMs: number): void {
    if (this.#drawSeq === 0 || this.#replica.drawing) return
    const seq = this.#drawSeq
    this.#drawSeq = 0
    for (const pending of this.#pending.all) if (pending.drawSeq === seq) pending.drawSeq = 0
    for (const { queue } of this.#queues.accounts) queue.abandonDraw()
    for (const account of this.#accounts.all()) account.freeAt(nowMs)
  }

  #startTicking(): void {
    if (this.#stopTicking !== null || this.#closed) return
    this.#stopTicking = this.#clock.every(L.tickMs, () => this.#tick(), 0)
  }

  /** Housekeeping: times out requests, returns idle tokens, sends draws that are due, and stops when all is idle. */
  #tick(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#replies.batch(() => this.#expireRequests(nowMs))
    this.#keyed.tick(nowMs)
    this.#pauseNotifier.tick(nowMs)
    let active =
      this.#drawSeq !== 0 || this.#pending.count > 0 || this.#keyed.hasPending || this.#pauseNotifier.isActive
    for (const account of this.#accounts.all()) {
      account.updateDemand(nowMs)
      const idleMs = account.isContended(nowMs) ? L.cycleMsMax : L.idleMs
      if (nowMs - account.usedMs >= idleMs && account.freeAt(nowMs) > 0) account.returnFree()
      if (account.isActive(nowMs)) active = true
      else this.#accounts.remove(account)
    }
    this.#telemetry.gauge('quota_admitted_shadow', this.#dispenser.shadowAdmissions)
    this.#telemetry.gauge('quota_admitted_unavailable', this.#dispenser.unavailableAdmissions)
    const needsDraw = (one: TokenRequest) => (one.awaiting & AWAITING.draw) !== 0 && !this.#joinsQueueDraw(one, nowMs)
    const unsent = this.#drawSeq === 0 && this.#pending.all.some(needsDraw)
    if (this.#isDrawDue(nowMs)) this.#sendDraw(nowMs)
    else if (unsent) this.#scheduleDraw()
    for (const account of this.#queues.accounts) this.#scheduleQueueDraw(account, nowMs)
    if (active) return
    this.#stopTicking?.()
    this.#stopTicking = null
  }

  /** Replies to the requests that are past their deadline or have waited too long for the leader. */
  #expireRequests(nowMs: number): void {
    this.#dropSuspended(nowMs)
    const unavailable = this.#isUnavailable(nowMs)
    this.#pending.removeIf((pending) => {
      const noDraw = unavailable && (pending.awaiting & AWAITING.draw) !== 0
      const noKeys = (pending.awaiting & AWAITING.keys) !== 0 && nowMs - pending.sinceMs >= L.unavailableMs
      if (nowMs >= pending.deadlineMs) this.#replies.reject(pending.target, DEADLINE_PASSED)
      else if (noDraw || noKeys) this.#dispenser.replyUnavailable(pending)
      else return false
      return true
    })
    if (unavailable) this.#queues.clear((pending) => this.#dispenser.replyUnavailable(pending))
    this.#queues.tick(nowMs)
  }

  /** Whether some account needs a draw for a report or a prefetch, even if no request is waiting. */
  #isDrawDue(nowMs: number): boolean {
    for (const account of this.#accounts.all()) {
      if (nowMs - account.lastDrawMs < account.cycleMs) continue
      if (account.unreported || (account.free < account.lowWatermark && account.exhaustedUntilMs <= nowMs)) return true
    }
    return false
  }
}

export const createQuotas = (options: QuotasOptions): MemberQuotas => new MemberQuotas(options)
