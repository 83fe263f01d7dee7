/**
 * A member's quota service. It validates requests, and holds those that wait for tokens. The tokens come from
 * SharedLimiter or KeyedLimiter, depending on the kind of quota; one take may need both. Takes whose usage is
 * counted pass through CountedTakes first, which comes back here for their rates.
 */
import {
  type DrawRequest,
  KEY_QUEUE_FORMAT,
  type KeyChange,
  type KeyGrant,
  type QuotaView,
  TAKE,
  TAKE_WAIT_MS_MIN,
  type TakeItem,
  type TakeRequest,
  type TopQuery,
  type UsageQuery,
} from '@leasehold/protocol'
import type { Clock, Random, Telemetry } from '../ports/index.js'
import type { Recipient, Replica } from '../replica/index.js'
import { markDenied } from './activity/denied-item.js'
import { QuotaActivity } from './activity/quota-activity.js'
import { type Adjustment, CountedAdjustments } from './allowances/counted-adjustments.js'
import { CountedTake } from './allowances/counted-take.js'
import { CountedTakes } from './allowances/counted-takes.js'
import { UsageLog } from './allowances/usage-log.js'
import { listUsage } from './allowances/usage-report.js'
import { ConfirmedRejections } from './confirmed-rejections.js'
import { Dispenser, failsOpen } from './dispenser.js'
import type { AdjustmentOutcome } from './keyed/adjustment-forwarder.js'
import { KeyAccount } from './keyed/key-account.js'
import { KeyedLimiter } from './keyed/keyed-limiter.js'
import { resolveKeyOverride, withPlan } from './keyed/plans.js'
import type { KeyResult } from './keyed/store/bucket-store.js'
import type { KeyFiles } from './keyed/store/persistence.js'
import { SECRET_BYTES } from './keyed/store/siphash.js'
import { isUndecided } from './keyed/waiting/leader-queues.js'
import { QUOTA_LIMITS as L } from './limits.js'
import { AWAITING, type Need, newTokenRequest, PendingTokenRequests, type TokenRequest } from './pending-requests.js'
import type { ClientSession, QuotaService, Top, UsageReport } from './quota-service.js'
import { type RateStates, sharedRates } from './rate-states.js'
import {
  ABANDONED,
  DEADLINE_PASSED,
  LEADER_UNAVAILABLE,
  QuotaReplies,
  type ReplyTarget,
  reportOf,
  SHUTTING_DOWN,
  TOO_MANY_WAITING,
} from './replies.js'
import { Account, refillWaitMs } from './shared/account.js'
import { SharedLimiter } from './shared/shared-limiter.js'
import type { TokenBalance } from './shared/token-balance.js'
import { pausedMsOf, suspensionOf } from './suspensions.js'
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
  readonly activity: QuotaActivity
  readonly #replica: Replica
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #pending = new PendingTokenRequests()
  readonly #replies: QuotaReplies
  readonly #validator: QuotaValidator
  readonly #rejections: ConfirmedRejections
  readonly #dispenser: Dispenser
  readonly #keyed: KeyedLimiter
  readonly #shared: SharedLimiter
  readonly #usageLog: UsageLog
  readonly #counted: CountedTakes
  readonly #adjustments: CountedAdjustments
  readonly #random: Random
  #stopTicking: (() => void) | null = null

  constructor(options: QuotasOptions) {
    const { replica, clock, random, telemetry, keysMax = L.keyBucketsMax, keyFiles } = options
    this.#replica = replica
    this.#clock = clock
    this.#replies = new QuotaReplies(random)
    this.#validator = new QuotaValidator(replica)
    this.#rejections = new ConfirmedRejections(replica, this.#replies)
    this.#dispenser = new Dispenser(this.#replies, this.#validator, (account, isCurrent) =>
      this.#accountRates(account, isCurrent),
    )
    this.#telemetry = telemetry
    const secret = random.bytes(SECRET_BYTES)
    this.activity = new QuotaActivity(secret, (name) => replica.state.quota(name)?.made ?? -1)
    this.#keyed = new KeyedLimiter({
      ...options,
      secret,
      keysMax,
      files: keyFiles ?? null,
      pending: this.#pending,
      replies: this.#replies,
      validator: this.#validator,
      onResults: (seq) => this.#handleKeyResults(seq),
    })
    this.#shared = new SharedLimiter({
      ...options,
      pending: this.#pending,
      replies: this.#replies,
      validator: this.#validator,
      dispenser: this.#dispenser,
      activity: this.activity,
      startTicking: () => this.#startTicking(),
      resubmit: (request, { to, id, attempt }) => this.take(request, to, id, attempt, Number.POSITIVE_INFINITY),
      wait: (request, nowMs) => this.#wait(request, nowMs),
      replyIfSuspended: (request, nowMs) => this.#replyIfSuspended(request, nowMs),
      dropSuspended: (nowMs) => this.#dropSuspended(nowMs),
    })
    this.#random = random
    this.#usageLog = new UsageLog(replica, clock, this.#replies, telemetry)
    const counting = { replica, replies: this.#replies, log: this.#usageLog }
    this.#counted = new CountedTakes({
      ...counting,
      clock,
      validator: this.#validator,
      rejections: this.#rejections,
      rates: {
        take: (...args) => this.take(...args),
        withdraw: (to, id) => this.withdraw(to, id),
        refund: (item, tokens) => this.#refund(item, tokens),
        recordDemand: (item) => this.#keyed.recordDemand(item, clock.monotonicMs()),
        recordAdmission: (how) => {
          if (how === 'shadow') this.#dispenser.shadowAdmissions++
          else this.#dispenser.unavailableAdmissions++
          this.#startTicking()
        },
      },
    })
    this.#adjustments = new CountedAdjustments({
      ...counting,
      adjustRates: (change, done) => this.#adjustRates(change, done),
      take: (request, to) => this.take(request, to, 0, 1, Number.POSITIVE_INFINITY, true),
    })
  }

  /** `confirmed` is true when the request is retried after a read barrier; see ConfirmedRejections. */
  take(request: TakeRequest, to: Recipient, id: number, attempt: number, deadlineMs: number, confirmed = false): void {
    const nowMs = this.#clock.monotonicMs()
    const target = { to, id, attempt }
    const { mode } = request
    const items = this.#validator.clampItems(request)
    const rejection = this.#shared.draining ? SHUTTING_DOWN : this.#validator.validate(items)
    if (rejection !== null) {
      const retry = confirmed ? null : () => this.take(request, to, id, attempt, deadlineMs, true)
      this.#rejections.reject(target, rejection, retry)
      return
    }
    if (!(to instanceof CountedTake) && items.some(this.#isCounted)) {
      this.#counted.take(items === request.items ? request : { ...request, items }, target, deadlineMs, confirmed)
      return
    }
    if (request.abandoned) {
      this.#replies.reject(target, ABANDONED)
      return
    }
    if (request.waitMs && this.#enqueue({ ...request, items }, target, nowMs)) return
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
        this.#replyForKey(target, withPlan(view, single.plan), result, single.cost)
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
    if (isFirst && this.#dispenser.serve(pending, nowMs)) this.#shared.prefetchIfLow(needs, nowMs)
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
    const { quota, least, wanted } = request
    const rejection =
      this.#shared.draining && wanted > 0 ? SHUTTING_DOWN : this.#validator.validateDraw(quota, Math.max(1, least))
    // A cost that is too large gets an empty grant that reports the maximum: the client's other takes may cost less.
    const tooLarge = rejection?.tooLarge !== undefined
    if (rejection !== null && !(confirmed && tooLarge)) {
      const retry = confirmed ? null : () => this.draw(request, session, to, id, attempt, deadlineMs, true)
      this.#rejections.reject(target, rejection, retry)
      return
    }
    this.activity.countReported(request, nowMs)
    this.#shared.draw(request, tooLarge, session, target, deadlineMs, nowMs)
  }

  change(change: KeyChange, to: Recipient, id: number, attempt: number, principal = ''): void {
    this.#adjust(change, principal, { to, id, attempt }, false)
  }

  grant(grant: KeyGrant, to: Recipient, id: number, attempt: number, principal: string): void {
    this.#adjust(grant, principal, { to, id, attempt }, false)
  }

  usage(query: UsageQuery): UsageReport {
    return listUsage(this.#replica, this.#usageLog, query)
  }

  afterCommit(to: Recipient, id: number, then: () => void): boolean {
    return this.#counted.afterCommit(to, id, then)
  }

  withdraw(to: Recipient, id: number): void {
    this.#pending.removeIf(({ target }) => target.to === to && target.id === id)
    this.#counted.withdraw(to, id)
    this.#keyed.waiters.withdraw(to, id)
    this.#shared.takes.withdraw(to, id)
    this.#rejections.forget(to, id)
  }

  detach(to: Recipient): void {
    this.#pending.removeIf(({ target }) => target.to === to)
    this.#shared.queues.detach(to)
    this.#counted.withdraw(to)
    this.#keyed.waiters.withdraw(to)
    this.#shared.takes.withdraw(to)
    this.#dispenser.allotments.forget(to)
    this.#rejections.forget(to)
    this.#replies.forget(to)
  }

  top(query: TopQuery): Top {
    return this.#keyed.top(query, this.#clock.monotonicMs())
  }

  /** Loads the persisted per-key buckets. Must be called after the state is recovered and before the first request. */
  load(): Promise<void> {
    const { quotas } = this.#replica.state.listQuotas({ prefix: '', after: null, limit: 1 })
    this.activity.start(this.#clock.monotonicMs(), quotas.length > 0)
    return this.#keyed.load(this.#clock.monotonicMs())
  }

  /** Whether this member is still waiting for its first full sync of per-key buckets. */
  get awaitsKeys(): boolean {
    return this.#keyed.awaitsSync
  }

  async close(untilMs: number): Promise<void> {
    const nowMs = this.#clock.monotonicMs()
    this.#replies.batch(() => {
      this.#counted.close()
      this.#pending.removeIf((pending) => {
        this.#replies.reject(pending.target, SHUTTING_DOWN)
        return true
      })
    })
    this.#replies.batch(() => this.#keyed.waiters.close((target) => this.#replies.reject(target, SHUTTING_DOWN)))
    await this.#shared.close(untilMs, nowMs)
    this.#stopTicking?.()
    await this.#keyed.close(this.#clock.monotonicMs())
  }

  readonly #isCounted = (item: TakeItem): boolean => this.#usageLog.counts(item)

  #adjust(adjustment: Adjustment, principal: string, target: ReplyTarget, confirmed: boolean): void {
    const { quota, key } = adjustment
    const restart = () => this.#adjust(adjustment, principal, target, true)
    const isGrant = 'per' in adjustment
    const rejection =
      this.#validator.validateAdjustment(adjustment) ?? (isGrant ? this.#adjustments.validateGrant(adjustment) : null)
    if (rejection !== null) this.#rejections.reject(target, rejection, confirmed ? null : restart)
    else if (isGrant || this.#isCounted({ quota, key, cost: 1 }))
      this.#adjustments.adjust(adjustment, principal, target, restart)
    else
      this.#adjustRates(adjustment, (outcome) =>
        'code' in outcome ? this.#replies.reject(target, outcome) : this.#replies.adjusted(target, outcome),
      )
  }

  #adjustRates(change: KeyChange, done: (outcome: AdjustmentOutcome) => void): void {
    // A take or a settle may leave the log after `close`, and must not restart the timers.
    const rejection = this.#shared.closed ? SHUTTING_DOWN : this.#validator.validateAdjustment(change)
    this.#startTicking()
    if (rejection !== null) done(rejection)
    else this.#replies.whenDone((then) => this.#keyed.adjust(change, this.#clock.monotonicMs(), then), done)
  }

  /** A refund that fails leaves the bucket charged, which errs on the side of the limit. */
  #refund({ quota, key, plan }: TakeItem, tokens: number): void {
    const request = Buffer.from(this.#random.bytes(12)).toString('hex')
    this.#adjustRates({ quota, key: key!, tokens: -tokens, request, ...(plan && { plan }) }, () => {})
  }

  /** Queues a valid take that has `waitMs`. Returns false if it cannot wait, and must be decided like any other. */
  #enqueue(request: TakeRequest, target: ReplyTarget, nowMs: number): boolean {
    const { quota, key } = resolveKeyOverride(this.#replica, request.items[0]!)
    if (this.#replica.state.quota(quota)!.spec.shadow) return false
    if (key !== null) return this.#enqueueForKey(request, target, nowMs)
    // Even tokens that are available may take longer than that to draw.
    if (request.waitMs === TAKE_WAIT_MS_MIN) return false

    // A shared quota, or a key that is mapped to one.
    this.#startTicking()
    this.#shared.takes.add(request, quota, target, nowMs)
    return true
  }

  #enqueueForKey(request: TakeRequest, target: ReplyTarget, nowMs: number): boolean {
    const replica = this.#replica
    if (replica.state.format < KEY_QUEUE_FORMAT) return false
    const { mode, items, waitMs = 0, ageMs = 0, onTurn } = request
    const item = items[0]!
    const resolved = resolveKeyOverride(replica, item)
    const view = replica.state.quota(item.quota)!
    this.#keyed.recordDemand(item, nowMs)
    const result = suspensionOf(replica, items, nowMs) === null ? this.#keyed.takeIfFirst(view, resolved, nowMs) : null
    if (result !== null) {
      this.#replyForKey(target, withPlan(view, resolved.plan), result, item.cost)
      return true
    }
    const [sinceMs, untilMs] = [nowMs - ageMs, waitMs === TAKE_WAIT_MS_MIN ? nowMs : nowMs + waitMs]
    const least = mode === TAKE.upTo ? 1 : item.cost
    const done = (result: KeyResult | null) => {
      const atMs = this.#clock.monotonicMs()
      const granted = result?.granted ?? 0
      // The quota may have gained allowances while the take waited. It then starts over, and keeps its age.
      const isUncounted = granted > 0 && !(target.to instanceof CountedTake) && this.#isCounted(item)
      if (result === null || !(isUncounted || isUndecided(result)))
        this.#replyToWaiter(target, item, least, view, result, atMs)
      else {
        if (isUncounted) this.#refund(item, granted)
        const rest = { waitMs: Math.max(TAKE_WAIT_MS_MIN, untilMs - atMs), ageMs: atMs - sinceMs }
        this.take({ ...request, ...rest }, target.to, target.id, target.attempt, Number.POSITIVE_INFINITY)
      }
    }
    this.#keyed.waiters.add({ item, target, least, sinceMs, untilMs, onTurn, done }, nowMs)
    return true
  }

  /** `result` is null if the leader is unavailable. `original` stands in for a quota that has been deleted since. */
  #replyToWaiter(
    target: ReplyTarget,
    item: TakeItem,
    least: number,
    original: QuotaView,
    result: KeyResult | null,
    nowMs: number,
  ): void {
    const current = this.#replica.state.quota(item.quota)
    if (!result?.granted && current !== null && this.#rejectIfSuspended([item], target, nowMs)) return
    const resolved = resolveKeyOverride(this.#replica, item)
    const view = withPlan(current ?? original, resolved.plan)
    if (result !== null) this.#replyForKey(target, view, result, least)
    else if (failsOpen(view)) {
      this.#telemetry.gauge('quota_admitted_unavailable', ++this.#dispenser.unavailableAdmissions)
      this.#replies.admitted(target, view, item.cost, 0, 'unavailable', reportOf(this.#localRates(view, resolved), 0))
    } else this.#replies.reject(target, LEADER_UNAVAILABLE)
  }

  #replyForKey(target: ReplyTarget, view: QuotaView, result: KeyResult, needed: number): void {
    const { granted, remaining, retryAfterMs, fullMs, rates } = result
    const report = reportOf(rates, needed)
    if (granted > 0) this.#replies.admitted(target, view, granted, remaining, 'key', report, undefined, fullMs)
    else this.#replies.exceeded(target, view, Math.max(retryAfterMs, L.cycleMsMin), remaining, report, fullMs)
  }

  #accountRates(account: TokenBalance, isCurrent: boolean): RateStates {
    const { view, name, free } = account
    if (!(account instanceof KeyAccount)) return sharedRates(view.spec, this.#replica.state.flowsOf(name), free)
    if (isCurrent) return account.ratesAt(this.#clock.monotonicMs())
    return this.#localRates(view, {
      quota: name,
      key: account.key,
      cost: 1,
      ...(account.plan && { plan: account.plan }),
    })
  }

  /** The rates of a resolved item, as far as this member knows without asking the leader. `view` has its limit. */
  #localRates(view: QuotaView, item: TakeItem): RateStates {
    if (view.spec.bandwidths.length === 1) return undefined
    const nowMs = this.#clock.monotonicMs()
    if (item.key !== null) return this.#keyed.localRates(item, nowMs)
    const flows = this.#replica.state.flowsOf(item.quota)
    if (flows.length === 0) return undefined
    this.#startTicking()
    return sharedRates(view.spec, flows, this.#shared.accounts.open(item.quota, nowMs).freeAt(nowMs))
  }

  /** Rejects a take, and returns true, if one of its items is paused or blocked. */
  #rejectIfSuspended(items: readonly TakeItem[], target: ReplyTarget, nowMs: number): boolean {
    const suspension = suspensionOf(this.#replica, items, nowMs)
    if (suspension === null) return false
    markDenied(items, suspension.item)
    const resolved = resolveKeyOverride(this.#replica, suspension.item)
    const { state } = this.#replica
    // The quota that a waiting take's key is mapped to may have been deleted.
    const view = withPlan(state.quota(resolved.quota) ?? state.quota(suspension.item.quota)!, resolved.plan)
    this.#replies.suspended(target, view, suspension, this.#localRates(view, resolved))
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
    const paused = [...this.#shared.queues.accounts].filter(({ name }) => pausedMsOf(this.#replica, name, nowMs) > 0)
    this.#shared.queues.clear((request) => this.#replyIfSuspended(request, nowMs), paused)
  }

  /** Replies as a take would, without taking anything. For a key, a follower has to ask the leader. */
  #peek(item: TakeItem, mayFailOpen: boolean, target: ReplyTarget, nowMs: number): void {
    const resolved = resolveKeyOverride(this.#replica, item)
    const { quota, key, cost, plan } = resolved
    const view = this.#replica.state.quota(quota)!
    const planView = withPlan(view, plan)
    if (key === null) {
      const free = this.#shared.accounts.open(quota, nowMs).freeAt(nowMs)
      const afterMs = refillWaitMs(this.#replica.state.flowsOf(quota), cost - free)
      const report = reportOf(this.#localRates(view, resolved), cost)
      this.#replies.peeked(target, planView, free + this.#validator.available(quota), afterMs, 'exact', report)
      return
    }
    this.#replies.whenDone<KeyResult | null>(
      (done) => this.#keyed.peek(view, resolved, nowMs, done),
      (result) => {
        if (this.#rejectIfSuspended([item], target, this.#clock.monotonicMs())) return
        const report = reportOf(result === null ? this.#localRates(planView, resolved) : result.rates, cost)
        if (result !== null)
          this.#replies.peeked(target, planView, result.remaining, result.retryAfterMs, 'key', report, result.fullMs)
        else if (mayFailOpen && failsOpen(view)) this.#replies.admitted(target, planView, 0, 0, 'unavailable', report)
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
      const balance = key === null ? this.#shared.accounts.open(quota, nowMs) : this.#keyed.openAccount(resolved, nowMs)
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
    const joinsQueueDraw = this.#shared.joinsQueueDraw(pending, nowMs)
    if (!joinsQueueDraw && this.#denyIfExhausted(pending, nowMs)) return
    if ((pending.awaiting & AWAITING.draw) !== 0 && this.#shared.isUnavailable(nowMs))
      this.#dispenser.replyUnavailable(pending)
    else if (this.#pending.count >= L.waitingMax) this.#replies.reject(pending.target, TOO_MANY_WAITING)
    else {
      this.#pending.add(pending)
      if ((pending.awaiting & AWAITING.draw) !== 0 && !joinsQueueDraw) this.#shared.scheduleDraw(pending, nowMs)
      else this.#startTicking()
      if ((pending.awaiting & AWAITING.keys) !== 0) this.#keyed.scheduleSend()
    }
  }

  /** Denies the request without a draw, and returns true, if its tokens are known to be unavailable. */
  #denyIfExhausted(pending: TokenRequest, nowMs: number): boolean {
    if (this.#dispenser.availableAtMs(pending) <= nowMs || this.#validator.shouldRecheck(pending.needs, nowMs))
      return false
    this.#dispenser.deny(pending, nowMs)
    return true
  }

  /** Serves the requests of a per-key batch, whose results are now in their key accounts. */
  #handleKeyResults(keySeq: number): void {
    const nowMs = this.#clock.monotonicMs()
    this.#replies.batch(() => this.#dropSuspended(nowMs))
    const batch = this.#pending.all.filter((pending) => pending.keySeq === keySeq)
    for (const pending of batch) pending.awaiting &= ~AWAITING.keys
    this.#replies.batch(() => this.#dispenser.distribute(this.#pending, batch, nowMs))
  }

  #startTicking(): void {
    if (this.#stopTicking !== null || this.#shared.closed) return
    this.#stopTicking = this.#clock.every(L.tickMs, () => this.#tick(), 0)
  }

  /** Housekeeping: times out requests, returns idle tokens, sends draws that are due, and stops when all is idle. */
  #tick(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#replies.batch(() => this.#expireRequests(nowMs))
    this.#keyed.tick(nowMs)
    this.#telemetry.gauge('quota_admitted_shadow', this.#dispenser.shadowAdmissions)
    this.#telemetry.gauge('quota_admitted_unavailable', this.#dispenser.unavailableAdmissions)
    const active = this.#pending.count > 0 || this.#keyed.hasPending
    if (this.#shared.tick(nowMs) || active) return
    this.#stopTicking?.()
    this.#stopTicking = null
  }

  /** Replies to the requests that are past their deadline or have waited too long for the leader. */
  #expireRequests(nowMs: number): void {
    this.#dropSuspended(nowMs)
    const unavailable = this.#shared.isUnavailable(nowMs)
    this.#pending.removeIf((pending) => {
      const noDraw = unavailable && (pending.awaiting & AWAITING.draw) !== 0
      const noKeys = (pending.awaiting & AWAITING.keys) !== 0 && nowMs - pending.sinceMs >= L.unavailableMs
      if (nowMs >= pending.deadlineMs) this.#replies.reject(pending.target, DEADLINE_PASSED)
      else if (noDraw || noKeys) this.#dispenser.replyUnavailable(pending)
      else return false
      return true
    })
    if (unavailable) this.#shared.queues.clear((pending) => this.#dispenser.replyUnavailable(pending))
    this.#shared.takes.review(nowMs)
    if (unavailable) this.#shared.takes.replyUnavailable(nowMs)
    this.#shared.queues.tick(nowMs)
  }
}

export const createQuotas = (options: QuotasOptions): MemberQuotas => new MemberQuotas(options)
