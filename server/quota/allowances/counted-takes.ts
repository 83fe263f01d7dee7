/**
 * Decides the takes whose usage is counted: first against this member's applied usage, then against the rates, and last
 * in the log. See README.md in this folder.
 *
 * Invariants: an admission is sent only after its usage has committed, unless the quota fails open. A take that is
 * denied has no usage, also from its earlier attempts. Rates that were charged for it are refunded.
 */
import {
  ERRORS,
  EXCEEDED,
  type Exceeded,
  type LimitState,
  OK,
  OP,
  type Reply,
  ratesOf,
  TAKE,
  TAKE_WAIT_MS_MIN,
  TAKEN,
  type TakeItem,
  type Taken,
  type TakeRequest,
  type UsageItem,
  type UsageOutcome,
  type WindowUsage,
} from '@leasehold/protocol'
import type { Clock } from '../../ports/index.js'
import type { Recipient, Replica } from '../../replica/index.js'
import { ChurnMap, tokensBefore, tokensLeft } from '../../replica/index.js'
import { markDenied } from '../activity/denied-item.js'
import type { ConfirmedRejections } from '../confirmed-rejections.js'
import { failsOpen } from '../dispenser.js'
import { resolveKeyOverride, withPlan } from '../keyed/plans.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import {
  ABANDONED,
  type QuotaReplies,
  type Rejection,
  type ReplyTarget,
  SHUTTING_DOWN,
  TOO_MANY_WAITING,
} from '../replies.js'
import { suspensionOf } from '../suspensions.js'
import type { QuotaValidator } from '../validation.js'
import { CountedTake, type OnRates } from './counted-take.js'
import { type Admission, admissionFields, allowancesIn, denialFields, ratesIn, renewalMs } from './key-state.js'
import { NO_FINGERPRINT, type UsageLog } from './usage-log.js'

const SUPERSEDED: Rejection = { code: 'STALE', message: 'a later attempt of this take was denied; nothing was taken' }

/** The rest of the member's quota service, which knows only rates. */
export interface Rates {
  take(request: TakeRequest, to: Recipient, id: number, attempt: number, deadlineMs: number): void
  withdraw(to: Recipient, id: number): void
  refund(item: TakeItem, tokens: number): void
  /** Counts a take that does not reach the key's bucket in the top keys. */
  recordDemand(item: TakeItem): void
  recordAdmission(how: 'shadow' | 'unavailable'): void
}

export interface CountedTakesDeps {
  readonly replica: Replica
  readonly clock: Clock
  readonly replies: QuotaReplies
  readonly validator: QuotaValidator
  readonly rejections: ConfirmedRejections
  readonly log: UsageLog
  readonly rates: Rates
}

/** The usage of one item of a take, as this member has applied it. */
interface Standing {
  readonly item: TakeItem
  readonly dated: UsageItem
  readonly usage: readonly WindowUsage[]
  /** The tokens that it needs, with those of earlier items for the same key. */
  readonly needed: number
  readonly shadow: boolean
}

const isShort = ({ usage, needed }: Standing): boolean => tokensLeft(usage) < needed
const allowancesOf = ({ usage, dated, needed }: Standing) => allowancesIn(usage, dated.atMs, needed)
const isExhausted = ({ exhausted }: LimitState): boolean => exhausted

export class CountedTakes {
  readonly #deps: CountedTakesDeps
  readonly #takes = new ChurnMap<Recipient, ChurnMap<number, CountedTake>>()
  /** Takes that wait for a new window, or for a grant, a refund or a larger plan before that. */
  readonly #parked = new Set<CountedTake>()
  #timer: { readonly atMs: number; readonly cancel: () => void } | null = null
  #closed = false

  constructor(deps: CountedTakesDeps) {
    this.#deps = deps
  }

  /** The request must be valid. It may reply during the call. `confirmed` is true if this member has just caught up. */
  take(request: TakeRequest, target: ReplyTarget, deadlineMs: number, confirmed: boolean): void {
    const take = new CountedTake(request, target, deadlineMs, this.#deps.clock.monotonicMs())
    take.confirmed = confirmed
    const takes = this.#takes.current.get(target.to) ?? new ChurnMap<number, CountedTake>()
    takes.set(target.id, take)
    this.#takes.set(target.to, takes)
    this.#decide(take)
  }

  /** See QuotaService.afterCommit. */
  afterCommit(to: Recipient, id: number, then: () => void): boolean {
    return this.#takes.current.get(to)?.current.get(id)?.afterCommit?.push(then) !== undefined
  }

  /** Withdraws one take of a recipient, or all of them. One that is already in the log may still be charged. */
  withdraw(to: Recipient, id?: number): void {
    const takes = this.#takes.current.get(to)?.current
    for (const take of id === undefined ? [...(takes?.values() ?? [])] : [takes?.get(id)]) {
      if (take === undefined) continue
      this.#end(take)
      if (take.onRates !== null) this.#deps.rates.withdraw(take, 0)
    }
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
    for (const take of this.#parked) this.#reject(take, SHUTTING_DOWN)
  }

  /** Starts over from the current state. */
  #restart(take: CountedTake): void {
    if (take.ended) return
    const rejection = this.#closed ? SHUTTING_DOWN : this.#deps.validator.validate(take.request.items)
    if (rejection === null) this.#decide(take)
    else this.#reject(take, rejection)
  }

  #decide(take: CountedTake): void {
    const { replica, log } = this.#deps
    if (take.request.abandoned) this.#fence(take, () => this.#reject(take, ABANDONED))
    else if (take.mayBeRetry && !take.fenced && replica.state.wasTaken(take.fingerprint))
      this.#fence(take, () => this.#restart(take))
    else if (take.isRead && !take.confirmed && (take.request.mode === TAKE.peek || !replica.leads))
      this.#confirm(take, () => this.#restart(take))
    else {
      const standings = this.#standingsOf(take)
      if ('code' in standings) this.#fail(take, standings)
      else if (take.isRead) this.#read(take, standings)
      else if (standings.some((one) => !one.shadow && isShort(one))) this.#refuse(take, standings)
      else if (log.isFull) this.#reject(take, TOO_MANY_WAITING)
      else this.#takeRates(take, standings)
    }
  }

  #standingsOf(take: CountedTake): readonly Standing[] | Rejection {
    const { replica, log } = this.#deps
    const standings: Standing[] = []
    const all: UsageItem[] = []
    for (const item of take.request.items) {
      if (!log.counts(item)) continue
      const dated = log.prepare(item, item.cost)
      if ('code' in dated) return dated
      const needed = take.leastOf(item) + tokensBefore(all, all.push(dated) - 1)
      const { shadow } = replica.state.quota(item.quota)!.spec
      standings.push({ item, dated, usage: replica.state.usageOf(dated), needed, shadow })
    }
    return standings
  }

  #ratesOf(item: TakeItem) {
    const { replica } = this.#deps
    const view = replica.state.quota(item.quota)
    return view === null ? [] : ratesOf(withPlan(view, resolveKeyOverride(replica, item).plan).spec)
  }

  /** Whether only allowances decide these items, so that the leader's buckets need not be asked. */
  #lacksRates(items: readonly TakeItem[]): boolean {
    const { replica, clock, log } = this.#deps
    if (items.length > 1 || this.#ratesOf(items[0]!).length > 0 || !log.counts(items[0]!)) return false
    return suspensionOf(replica, items, clock.monotonicMs()) === null
  }

  #askRates(take: CountedTake, request: TakeRequest, onRates: OnRates): void {
    take.onRates = onRates
    this.#deps.rates.take(request, take, 0, take.target.attempt, take.deadlineMs)
  }

  #takeRates(take: CountedTake, standings: readonly Standing[]): void {
    const { log, rates, clock } = this.#deps
    const { request, sinceMs, untilMs } = take
    const [first] = standings
    for (const { dated } of standings) {
      const rejection = log.checkRoom(dated)
      if (rejection === null) continue
      this.#fail(take, rejection)
      return
    }
    const left =
      request.mode === TAKE.upTo && first?.shadow === false ? tokensLeft(first.usage) : Number.POSITIVE_INFINITY
    const items = left < request.items[0]!.cost ? [{ ...request.items[0]!, cost: left }] : request.items
    if (this.#lacksRates(items)) {
      request.onTurn?.()
      rates.recordDemand(items[0]!)
      if (!take.ended) this.#commit(take, null, standings)
      return
    }
    const nowMs = clock.monotonicMs()
    const { mode } = request
    const waitMs = request.waitMs && Math.max(TAKE_WAIT_MS_MIN, untilMs - nowMs)
    let isImmediate = true
    this.#askRates(
      take,
      waitMs ? { ...request, items, waitMs, ageMs: nowMs - sinceMs } : { mode, items },
      (code, fields) => {
        if (code === ERRORS.QUOTA_EXCEEDED.wire) this.#denyByRates(take, EXCEEDED.decode(fields))
        else if (code !== OK) this.#send(take, code, fields)
        // The window may have turned while it waited.
        else this.#commit(take, TAKEN.decode(fields), isImmediate ? standings : null)
      },
    )
    isImmediate = false
  }

  /** `granted` is the reply of the rates, or null if there are none. */
  #commit(take: CountedTake, granted: Taken | null, known: readonly Standing[] | null): void {
    const { mode, items } = take.request
    const standings = known ?? this.#deps.validator.validate(items) ?? this.#standingsOf(take)
    if ('code' in standings) {
      this.#fail(take, standings, granted)
      return
    }
    if (granted !== null && (granted.how === 'unavailable' || standings.length === 0)) {
      this.#send(take, OK, TAKEN.encode(granted))
      return
    }
    const upTo = mode === TAKE.upTo
    const dated = standings.map(({ dated }) => (upTo && granted ? { ...dated, tokens: granted.taken } : dated))
    this.#submit(take, dated, (outcome) => {
      if ('code' in outcome) this.#fail(take, outcome, granted)
      else if (outcome.outcome === 'done' && !outcome.replayed) this.#admit(take, granted, standings[0]!, outcome)
      else {
        this.#refund(take, granted)
        // This member has now applied whatever made the outcome differ from its own decision.
        take.confirmed = true
        take.fenced ||= outcome.outcome === 'denied'
        this.#afterLookup(take, outcome, () => this.#restart(take))
      }
    })
  }

  #submit(take: CountedTake, items: readonly UsageItem[], done: (outcome: UsageOutcome | Rejection) => void): void {
    const { fingerprint, target, request, deadlineMs } = take
    const upTo = request.mode === TAKE.upTo
    const { id, check } = fingerprint
    const command = { op: OP.usageTake, principal: '', id, check, attempt: target.attempt, upTo, items }
    const listeners: (() => void)[] = []
    take.afterCommit = listeners
    this.#deps.log.submit(command, deadlineMs, (outcome) => {
      take.afterCommit = null
      done(outcome)
      for (const listener of listeners) listener()
    })
  }

  /** Looks for an earlier attempt in the log's order, and keeps one that is still on its way from being charged. */
  #fence(take: CountedTake, otherwise: () => void): void {
    this.#submit(take, [], (outcome) => {
      take.confirmed = take.fenced = true
      if ('code' in outcome) this.#reject(take, outcome)
      else this.#afterLookup(take, outcome, otherwise)
    })
  }

  #afterLookup(take: CountedTake, { outcome, taken, atMs }: UsageOutcome, otherwise: () => void): void {
    if (outcome === 'superseded') this.#reject(take, SUPERSEDED)
    else if (outcome !== 'done') otherwise()
    else if (!take.ended) {
      const { mode, items } = take.request
      const item = items[0]!
      this.#describe(take, item, (limits) => {
        const replay = { taken: mode === TAKE.upTo ? taken : item.cost, how: 'key', takenAtMs: atMs } as const
        this.#sendAdmission(take, replay, limits)
      })
    }
  }

  /** Waits until this member has caught up. If it cannot, what it has applied decides. */
  #confirm(take: CountedTake, then: () => void): void {
    take.confirmed = true
    this.#deps.rejections.confirm({ to: take, id: 0, attempt: 1 }, then, (outage) => {
      take.outage = outage
      then()
    })
  }

  /** Calls `deny` once no earlier attempt can have been charged. */
  #beforeDenial(take: CountedTake, deny: () => void): void {
    const { fingerprint, target, request } = take
    if (take.fenced || fingerprint === NO_FINGERPRINT) deny()
    // An earlier poll of a waiting take may have been withdrawn while it was in the log.
    else if (target.attempt > 1 || (request.ageMs && !request.countsAttempts)) this.#fence(take, deny)
    // Over HTTP, a retry need not say that it is one.
    else if (take.confirmed || request.countsAttempts) deny()
    else this.#confirm(take, () => (this.#deps.replica.state.wasTaken(fingerprint) ? this.#fence(take, deny) : deny()))
  }

  #denyByRates(take: CountedTake, denial: Exceeded): void {
    this.#beforeDenial(take, () => {
      const item = take.request.items.find(({ quota }) => quota === denial.quota)
      const standing = item && this.#standingOf(take, item)
      if (!standing) this.#send(take, ERRORS.QUOTA_EXCEEDED.wire, EXCEEDED.encode(denial))
      else this.#sendDenial(take, item, denial, [...ratesIn(denial, this.#ratesOf(item)), ...allowancesOf(standing)])
    })
  }

  /** An allowance has too few tokens. */
  #refuse(take: CountedTake, standings: readonly Standing[]): void {
    const { replica, clock, rates } = this.#deps
    const standing = standings.find((one) => !one.shadow && isShort(one))!
    const allowances = allowancesOf(standing)
    const dueMs = clock.monotonicMs() + renewalMs(allowances, isExhausted)
    if (dueMs < take.untilMs && allowances.every(({ limit }) => limit >= standing.needed)) this.#park(take, dueMs)
    else if (!take.confirmed && !replica.leads) this.#confirm(take, () => this.#restart(take))
    else {
      rates.recordDemand(standing.item)
      markDenied(take.request.items, standing.item)
      const item = { ...standing.item, cost: take.leastOf(standing.item) }
      this.#beforeDenial(take, () =>
        this.#peekRates(take, item, TAKE.peek, (limits, reply) => {
          this.#sendDenial(take, item, reply && 'retryAfterMs' in reply ? reply : null, [...limits, ...allowances])
        }),
      )
    }
  }

  #park(take: CountedTake, dueMs: number): void {
    const { clock, replies } = this.#deps
    const atMs = Math.min(dueMs, clock.monotonicMs() + L.allowanceRecheckMs)
    this.#parked.add(take)
    if (this.#timer !== null && this.#timer.atMs <= atMs) return
    this.#timer?.cancel()
    const cancel = clock.after(Math.ceil(atMs - clock.monotonicMs()), () => {
      const takes = [...this.#parked].sort((a, b) => a.sinceMs - b.sinceMs)
      this.#parked.clear()
      this.#timer = null
      replies.batch(() => {
        for (const one of takes) this.#restart(one)
      })
    })
    this.#timer = { atMs, cancel }
  }

  /** Answers a peek or a check. */
  #read(take: CountedTake, [standing]: readonly Standing[]): void {
    const { mode, items } = take.request
    const item = items[0]!
    const allowances = standing === undefined ? [] : allowancesOf(standing)
    const isDenied = allowances.some(isExhausted)
    if (take.outage !== null && (mode === TAKE.peek || !isDenied)) {
      this.#fail(take, take.outage)
      return
    }
    this.#peekRates(take, item, mode, (rates, reply, failure) => {
      const limits = [...rates, ...allowances]
      if (reply !== null && 'retryAfterMs' in reply) this.#sendDenial(take, item, reply, limits)
      else if (isDenied && !standing!.shadow) this.#sendDenial(take, item, null, limits)
      else if (failure !== undefined) this.#send(take, failure.code, failure.fields)
      else this.#sendAdmission(take, { taken: 0, how: isDenied ? 'shadow' : (reply?.how ?? 'key') }, limits, reply)
    })
  }

  /** Reads the state of the item's rates. It has none if they cannot be read. */
  #peekRates(
    take: CountedTake,
    item: TakeItem,
    mode: TakeRequest['mode'],
    done: (rates: readonly LimitState[], reply: Taken | Exceeded | null, failure?: Reply) => void,
  ): void {
    if (take.ended) return
    if (take.outage !== null || this.#lacksRates([item])) {
      done([], null)
      return
    }
    this.#askRates(take, { mode, items: [item] }, (code, fields) => {
      if (code !== OK && code !== ERRORS.QUOTA_EXCEEDED.wire) return done([], null, { code, fields })
      const reply = (code === OK ? TAKEN : EXCEEDED).decode(fields)
      return done(ratesIn(reply, this.#ratesOf(item)), reply)
    })
  }

  /** Null if the item's usage is not counted, or cannot be dated. */
  #standingOf(take: CountedTake, item: TakeItem): Standing | null {
    const standings = this.#deps.validator.validate(take.request.items) ?? this.#standingsOf(take)
    return 'code' in standings ? null : (standings.find((one) => one.item === item) ?? null)
  }

  /** Reads all of the item's limits. */
  #describe(take: CountedTake, item: TakeItem, done: (limits: readonly LimitState[]) => void): void {
    this.#peekRates(take, item, TAKE.peek, (rates) => {
      const standing = this.#standingOf(take, item)
      const allowances = standing === null ? [] : allowancesOf({ ...standing, needed: 0 })
      done([...rates.map((rate) => ({ ...rate, exhausted: false })), ...allowances])
    })
  }

  #admit(take: CountedTake, granted: Taken | null, { item }: Standing, { taken, atMs, usage }: UsageOutcome): void {
    const { mode, items } = take.request
    if (item !== items[0]) {
      this.#send(take, OK, TAKEN.encode({ ...granted!, takenAtMs: atMs }))
      return
    }
    const surplus = mode === TAKE.upTo && granted?.how === 'key' ? granted.taken - taken : 0
    if (surplus > 0) this.#deps.rates.refund(item, surplus)
    const isOver = usage.some(({ limit, used }) => limit !== null && used > limit)
    if (isOver && granted?.how !== 'shadow') this.#deps.rates.recordAdmission('shadow')
    const rates = granted === null ? [] : ratesIn(granted, this.#ratesOf(item))
    const admission = { taken, how: isOver ? 'shadow' : (granted?.how ?? 'key'), takenAtMs: atMs } as const
    this.#sendAdmission(take, admission, rates.concat(allowancesIn(usage, atMs, 0)), granted)
  }

  /** Tokens of a shared quota cannot be returned once they are spent. */
  #refund({ request: { mode, items } }: CountedTake, granted: Taken | null): void {
    if (granted?.how !== 'key') return
    for (const item of items)
      if (item.key !== null) this.#deps.rates.refund(item, mode === TAKE.upTo ? granted.taken : item.cost)
  }

  /** The take cannot be counted. LIMIT_REACHED never fails open, since anyone who chooses keys can cause it. */
  #fail(take: CountedTake, rejection: Rejection, granted: Taken | null = null): void {
    const { replica, rates } = this.#deps
    const { mode, items } = take.request
    const { code } = rejection
    const isOutage = mode !== TAKE.peek && (code === 'NO_QUORUM' || code === 'OUTCOME_UNKNOWN')
    const admits = items.every(({ quota }) => {
      const view = replica.state.quota(quota)
      return view !== null && (isOutage ? failsOpen(view) : code === 'LIMIT_REACHED' && view.spec.shadow)
    })
    if (admits) {
      const how = isOutage ? 'unavailable' : 'shadow'
      const standing = this.#standingOf(take, items[0]!)
      const limits = granted === null ? [] : ratesIn(granted, this.#ratesOf(items[0]!))
      const taken = take.isRead ? 0 : (granted?.taken ?? items[0]!.cost)
      rates.recordAdmission(how)
      this.#sendAdmission(take, { taken, how }, [
        ...limits,
        ...(standing ? allowancesOf({ ...standing, needed: 0 }) : []),
      ])
      return
    }
    // If it was charged, a retry is admitted without asking the rates again.
    if (code !== 'OUTCOME_UNKNOWN') this.#refund(take, granted)
    this.#reject(take, rejection)
  }

  #sendAdmission(
    take: CountedTake,
    admission: Admission,
    limits: readonly LimitState[],
    rates: Taken | null = null,
  ): void {
    const shadow = this.#deps.replica.state.quota(take.request.items[0]!.quota)?.spec.shadow || undefined
    this.#send(take, OK, admissionFields(admission, shadow, limits, rates))
  }

  /** `denial` is the reply of the rates, if they deny the take too. */
  #sendDenial(take: CountedTake, { quota }: TakeItem, denial: Exceeded | null, limits: readonly LimitState[]): void {
    const renewsInMs = this.#deps.replies.withJitter(renewalMs(limits, isExhausted))
    this.#send(take, ERRORS.QUOTA_EXCEEDED.wire, denialFields(quota, limits, denial, renewsInMs))
  }

  #send(take: CountedTake, code: number, fields: readonly unknown[]): void {
    if (this.#end(take)) this.#deps.replies.send(take.target, code, fields)
  }

  #reject(take: CountedTake, rejection: Rejection): void {
    if (this.#end(take)) this.#deps.replies.reject(take.target, rejection)
  }

  /** Returns false if it has already ended. */
  #end(take: CountedTake): boolean {
    if (take.ended) return false
    const { to, id } = take.target
    const takes = this.#takes.current.get(to)!
    take.ended = true
    takes.delete(id)
    if (takes.current.size === 0) this.#takes.delete(to)
    this.#parked.delete(take)
    return true
  }
}
