/**
 * How much may be on its way through the log, and whose. A member that is offered more than it can do would otherwise let all of it in,
 * and answer everybody too late. So it lets in what it finishes soon, and turns the rest away at once, for the price of a header.
 *
 * The limit follows what is measured. Where even the quickest of a window's changes had to wait for others, there was a queue that
 * never went down: the limit falls to what is finished in the time that a change may wait. Where one came through quickly, it rises.
 * (CoDel's sign of a standing queue; the limit by Little's law.) What a change takes where few are on their way, a slow disk or far
 * members, is no queue, and is allowed for. So is the time for which nothing at all was finished: a member that is kept from running, or
 * collects garbage, has no use for a shorter queue. It would only have smaller batches, and do less.
 *
 * A member that has served everybody is given a moment to catch up before it refuses the same load. One that refuses all the time keeps its queue
 * short, since renewals stand in it as well. And where one principal asks for far more than the others, it is that one who is refused.
 *
 * Renewals and releases are never turned away here: they are few, keep leases alive, and make room.
 */
import { CLASS, CRITICALITY, type Criticality, classOf, isChange, type Op, type WorkClass } from '@leasehold/protocol'
import { LIMITER } from '../limits.js'
import { HeavyClientCap } from './heavy-client-cap.js'
import { IdleRatio } from './idle-ratio.js'
import { type Asker, RequestRates } from './request-rates.js'

/** Why a request is turned away by its header. */
export type LimiterRejection =
  /** As much is on its way as this member finishes soon. */
  | 'busy'
  /** The same, and most of it is of this principal. */
  | 'share'
  /** It could not be answered in the time that it has left. */
  | 'late'

/** One principal, over all its lanes. */
export interface PrincipalLoad extends Asker {
  readonly principal: string
  dispatchers: number
  inFlight: number
}

const UNKNOWN_PRINCIPAL: PrincipalLoad = { principal: '', dispatchers: 0, inFlight: 0, asked: 0, period: 0 }

/**
 * Each state, and what leads out of it:
 *
 *   open          the limit grows with each window. Even the quickest change has waited for too long: catching up, or closing where somebody was refused lately
 *   catching up   the limit leaves room for a backlog. One comes through in time: open. The room or the time is used up: closing
 *   closing       the limit falls to what is finished soon. One comes through in time: open, or pressed where many are refused
 *   pressed       the limit gives way before there is a queue, and grows only while it is used. Few are refused for some seconds, or there is time to spare: open
 */
export class ConcurrencyLimiter {
  /** Changes that may be on their way at a time. */
  limit: number = LIMITER.inFlightMax
  /** Changes that are on their way, waiting ones not counted. */
  inFlight = 0
  /** How often somebody was turned away; and how often for crowding others out, on a short leash. */
  rejected = 0
  heavyRejected = 0
  readonly #parties = new Map<string, PrincipalLoad>()
  /** Those that have something on its way. */
  #busyParties = 0
  readonly #ofClass = new Int32Array(CLASS.audit + 1)
  readonly #demand = new RequestRates()
  readonly #leash = new HeavyClientCap()
  readonly #leisure: IdleRatio

  // of this window
  #sinceMs = 0
  #done = 0
  #tookMs = 0
  #turnedAway = 0
  #quickestMs = Number.POSITIVE_INFINITY
  /** The same without renewals, which pass the queue, and say nothing of it. */
  #quickestInLineMs = Number.POSITIVE_INFINITY
  #most = 0
  /** The longest time in which changes were on their way, and none was finished. */
  #stillMs = 0

  /** When one was finished last. */
  #lastMs = 0
  /** The longest standstill of the window before. */
  #stillBeforeMs = 0

  /** What the quickest change takes that waits for nobody. */
  #usualMs = 0
  /** Since when the limit has only fallen; null: it has not. */
  #fallingSinceMs: number | null = null
  /** What the quickest change of the last window took; nobody is answered sooner while there is a queue. */
  #soonestMs = 0
  /** For each change that was finished, so many were turned away. */
  #excess = 0
  /** The same, and what is finished in a millisecond, over the last seconds. */
  #meanExcess = 0
  #meanPerMs = 0
  /** When the last window ended in which somebody was turned away. */
  #refusedMs = Number.NEGATIVE_INFINITY
  /** The limit does not fall below this while the queue may be a hiccup. */
  #hiccupLimit = 0

  /** `idleMs`: as the clock has it. */
  constructor(idleMs: () => number = () => 0) {
    this.#leisure = new IdleRatio(idleMs)
  }

  /** How many principals are here. */
  get principalCount(): number {
    return this.#parties.size
  }

  /** How long changes wait for others lately: even the quickest of them did. */
  get queueMs(): number {
    return this.inFlight === 0 ? 0 : Math.max(0, this.#soonestMs - this.#usualMs)
  }

  /** Longer than this nobody should have to wait for others. */
  get patienceMs(): number {
    const stillMs = Math.min(Math.max(this.#stillMs, this.#stillBeforeMs), LIMITER.stillMsMax)
    return Math.min(LIMITER.patienceMs + 2 * (this.#usualMs + stillMs), LIMITER.patienceMsMax)
  }

  /** How many times as long as usual those who are turned away should stay away. */
  get retryAfterFactor(): number {
    return 1 + Math.min(this.#excess, LIMITER.excessMax)
  }

  /** It has been turning many away, and has no time to spare. */
  get overloaded(): boolean {
    return this.#meanExcess > LIMITER.pressedExcess && !this.#leisure.ample
  }

  /** The same, or it has just begun to: no window ends while nothing is finished. */
  get rejectingHeavily(): boolean {
    return this.overloaded || (this.inFlight > 0 && this.#turnedAway >= LIMITER.surgeAnswers)
  }

  /** For how long changes have been on their way, and none was finished. */
  stalledForMs(nowMs: number): number {
    return this.inFlight === 0 ? 0 : nowMs - this.#lastMs
  }

  /** One more lane of this principal. To be given back by part(). */
  register(principal: string): PrincipalLoad {
    let load = this.#parties.get(principal)
    if (load === undefined) {
      load = { principal, dispatchers: 0, inFlight: 0, asked: 0, period: 0 }
      this.#parties.set(principal, load)
    }
    load.dispatchers++
    return load
  }

  unregister(load: PrincipalLoad): void {
    load.dispatchers--
    if (load.dispatchers === 0 && this.#parties.get(load.principal) === load) this.#parties.delete(load.principal)
  }

  /** Null lets it in. */
  check(
    op: Op,
    attempt: number,
    criticality: Criticality,
    load: PrincipalLoad,
    remainingMs: number,
  ): LimiterRejection | null {
    if (!isChange(op)) return this.#judgeOther(op, criticality)
    const workClass = classOf(op, attempt)
    if (workClass <= CLASS.release) return null
    if (load !== UNKNOWN_PRINCIPAL) this.#demand.count(load)
    if (this.inFlight > 0 && remainingMs < this.#soonestMs) return this.#away('late')
    if (criticality !== CRITICALITY.critical && this.#crowdsOut(load)) {
      if (this.#leash.short) this.heavyRejected++
      return this.#away('share')
    }
    const room = this.limit * shareOf(workClass, criticality)
    if (this.inFlight + load.inFlight < room) return null
    const matters = criticality !== CRITICALITY.sheddable
    if (matters && (this.#owed(load, room) || this.#spared(load, workClass))) return null
    return this.#away(this.inFlight < room ? 'share' : 'busy')
  }

  /** Who has less on its way than twice its equal part, or half of all, is let in however much others have: requests come in bursts. */
  #owed(load: PrincipalLoad, room: number): boolean {
    const busy = load.inFlight === 0 ? this.#busyParties + 1 : this.#busyParties
    return load.inFlight < Math.floor(room * Math.min(2 / busy, 0.5))
  }

  /** A greedy one has what the others leave, and no queue of his own making for them to stand in. */
  #crowdsOut(load: PrincipalLoad): boolean {
    if (load.inFlight < this.#leash.length) return false
    const bearableMs = this.#leisure.ample ? this.patienceMs : LIMITER.patienceMs + this.#usualMs
    return (this.overloaded || this.queueMs > bearableMs) && this.#demand.isGreedy(load)
  }

  /** No class starves, and nobody pays for another's greed. */
  #spared(load: PrincipalLoad, workClass: WorkClass): boolean {
    if (this.#ofClass[workClass]! < this.limit * LIMITER.floorShare) return true
    return this.#demand.isModest(load) && this.inFlight < this.#meanPerMs * LIMITER.modestMs
  }

  /** The same for one who has no lane yet. */
  precheck(
    op: Op,
    attempt: number,
    criticality: Criticality,
    principal: string,
    remainingMs: number,
  ): LimiterRejection | null {
    return this.check(op, attempt, criticality, this.#parties.get(principal) ?? UNKNOWN_PRINCIPAL, remainingMs)
  }

  /** What does not go through the log costs hardly more than its refusal. So only what its caller can do without is turned away. */
  #judgeOther(op: Op, criticality: Criticality): LimiterRejection | null {
    if (criticality !== CRITICALITY.sheddable || classOf(op, 1) <= CLASS.release) return null
    return this.inFlight < this.limit * LIMITER.sheddableShare ? null : this.#away('busy')
  }

  #away(cause: LimiterRejection): LimiterRejection {
    this.#turnedAway++
    this.rejected++
    return cause
  }

  /** A change was let in. */
  begin(load: PrincipalLoad, workClass: WorkClass): void {
    if (load.inFlight++ === 0) this.#busyParties++
    this.#ofClass[workClass]!++
    this.inFlight++
    if (this.inFlight > this.#most) this.#most = this.inFlight
  }

  /** It is answered, or stands in a lease's queue, or its sender is gone. */
  end(load: PrincipalLoad, workClass: WorkClass): void {
    if (--load.inFlight === 0) this.#busyParties--
    this.#ofClass[workClass]!--
    this.inFlight--
  }

  /**
   * Requests come. As long as nothing was on its way there was no queue: that time is no part of a window, and the limit has risen with it.
   * Or else a burst after a pause would be judged by the burst before.
   */
  noteArrival(nowMs: number): void {
    this.#leisure.at(nowMs)
    if (this.inFlight > 0) return
    const idleMs = nowMs - this.#lastMs
    this.#lastMs = nowMs
    this.#sinceMs += idleMs
    this.#soonestMs = Math.min(this.#soonestMs, this.#usualMs)
    this.#meanExcess *= Math.max(0, 1 - idleMs / LIMITER.averageMs)
    if (this.overloaded && idleMs < LIMITER.windowMs) return
    this.limit = Math.min(this.limit * LIMITER.growthMax ** (idleMs / LIMITER.windowMs), LIMITER.inFlightMax)
  }

  /** A change was executed `tookMs` after it came. */
  recordLatency(nowMs: number, tookMs: number, renewal = false): void {
    if (nowMs - this.#sinceMs >= LIMITER.windowMs) this.#turn(nowMs)
    this.#done++
    this.#tookMs += tookMs
    // Before this change came, there may have been nothing to do.
    const stillMs = Math.min(nowMs - this.#lastMs, tookMs)
    if (stillMs > this.#stillMs) this.#stillMs = stillMs
    this.#lastMs = nowMs
    if (tookMs < this.#quickestMs) this.#quickestMs = tookMs
    if (renewal) return
    if (tookMs < this.#quickestInLineMs) this.#quickestInLineMs = tookMs
    if (tookMs < this.#soonestMs) this.#soonestMs = tookMs
  }

  #turn(nowMs: number): void {
    const forMs = nowMs - this.#sinceMs
    const few = this.#done < LIMITER.answersMin
    if (few && forMs < LIMITER.windowMsMax) return
    const quickestMs = [this.#quickestInLineMs, this.#quickestMs].find(Number.isFinite) ?? 0
    if (this.#most <= LIMITER.inFlightMin || quickestMs < this.#usualMs) this.#usualMs = quickestMs
    if (!few && quickestMs > this.patienceMs) this.#shrink(nowMs, forMs, quickestMs)
    else this.#follow(quickestMs - this.#usualMs)
    if (this.#done >= LIMITER.surgeAnswers && !this.#leisure.lasts) this.#stem(this.#done / forMs)
    const queued = quickestMs - this.#usualMs > this.patienceMs * LIMITER.pressedShare
    this.#leash.follow(quickestMs, this.#tookMs / Math.max(this.#done, 1), this.#most, queued)
    this.#soonestMs = few ? 0 : quickestMs
    this.#excess = this.#turnedAway / Math.max(this.#done, 1)
    this.#remember(nowMs, forMs)
    this.#sinceMs = nowMs
    this.#done = this.#tookMs = this.#turnedAway = 0
    this.#quickestMs = this.#quickestInLineMs = Number.POSITIVE_INFINITY
    this.#stillBeforeMs = this.#stillMs
    this.#stillMs = 0
    this.#most = this.inFlight
  }

  /** The limit under which so many are on their way. A lone principal has half of it, and many have twice as much together. */
  #limitFor(inFlight: number): number {
    return (2 * inFlight) / Math.min(Math.max(this.#busyParties, 1), 4)
  }

  /** By the time that a surge shows in what changes took, seconds of work would be in. It shows sooner in how many are on their way. */
  #stem(perMs: number): void {
    if (this.inFlight < perMs * (LIMITER.windowMs + 2 * this.#usualMs)) return
    const room = Math.max(perMs, this.#meanPerMs) * (LIMITER.surgeRoomMs + 4 * this.#usualMs)
    this.limit = Math.min(this.limit, this.#limitFor(Math.max(room, LIMITER.surgeRoomMin)))
  }

  #remember(nowMs: number, forMs: number): void {
    const weight = Math.min(forMs / LIMITER.averageMs, 1)
    this.#meanPerMs += weight * (this.#done / forMs - this.#meanPerMs)
    this.#meanExcess += weight * (Math.min(this.#excess, 1) - this.#meanExcess)
    if (this.#turnedAway > 0) this.#refusedMs = nowMs
    this.#demand.at(nowMs)
  }

  /** After a window in which somebody came through in time. */
  #follow(waitedMs: number): void {
    this.#fallingSinceMs = null
    if (this.overloaded && waitedMs > this.patienceMs * LIMITER.pressedShare) {
      // No shorter queue is to be had: it is the way through the log that is long.
      if (this.limit <= LIMITER.inFlightMin) this.#usualMs += waitedMs
      this.limit = Math.max(this.limit / LIMITER.growth, LIMITER.inFlightMin)
      return
    }
    // A limit that nobody uses does not grow: those who were sent away come back together.
    if (this.overloaded && this.#most < this.limit / 4) return
    const atEase = waitedMs < LIMITER.patienceMs / 8
    this.limit = Math.min(this.limit * (atEase ? LIMITER.growthMax : LIMITER.growth), LIMITER.inFlightMax)
  }

  #shrink(nowMs: number, forMs: number, quickestMs: number): void {
    if (this.#fallingSinceMs === null) {
      this.#fallingSinceMs = nowMs
      this.#hiccupLimit = Math.min(this.limit, this.#meanPerMs * LIMITER.hiccupRoomMs)
    }
    const calm = this.#turnedAway === 0 && nowMs - this.#refusedMs >= LIMITER.calmMs
    if (this.#hiccupLimit > 0 && (!calm || nowMs - this.#fallingSinceMs >= LIMITER.hiccupMs)) {
      this.#hiccupLimit = 0
      this.#fallingSinceMs = nowMs
    }
    // There is no queue left that this could be: it is the way through the log that is long.
    const drained = this.limit <= LIMITER.inFlightMin && this.#limitFor(this.#most) <= 2 * LIMITER.inFlightMin
    if (drained || nowMs - this.#fallingSinceMs >= LIMITER.fallingMsMax) this.#usualMs = quickestMs
    const held = Math.min(this.limit, this.#limitFor(this.#most)) * LIMITER.decay ** (forMs / LIMITER.windowMs)
    const soon = (this.#done / forMs) * this.patienceMs
    // It falls in any case: a queue that stayed as it is would soon be taken for a long way.
    this.limit = Math.max(
      Math.min(soon, this.limit * LIMITER.decayLeast ** (forMs / LIMITER.windowMs)),
      held,
      this.#hiccupLimit,
      LIMITER.inFlightMin,
    )
  }
}

/** Up to which part of the limit a request is let in: those that matter less find the door closed sooner. */
function shareOf(workClass: WorkClass, criticality: Criticality): number {
  if (criticality === CRITICALITY.sheddable) return LIMITER.sheddableShare
  if (criticality === CRITICALITY.critical) return LIMITER.criticalShare
  return workClass === CLASS.retried ? 1 : LIMITER.usualShare
}
