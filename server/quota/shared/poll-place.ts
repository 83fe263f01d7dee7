/**
 * The one place in a quota's wait queue that all takes without `waitMs` share. Without it, takes that wait would get
 * every token, and callers that retry after a denial none.
 *
 * A token that is kept for this place can stop a small bucket from refilling. So the place is in the queue only while
 * a take is waiting for the next draw, or while its callers have shown that they return on time. A turn that is not
 * collected by then passes on, and the place keeps its age for a caller that is late.
 */
import { QUOTA_LIMITS as L } from '../limits.js'
import type { WaitQueue } from './wait-queue.js'

/** The part of an Account that the place uses. */
interface PolledAccount {
  readonly queue: WaitQueue
  readonly refillPerMs: number
  /** The largest cost that can be taken at once. */
  readonly burst: number
  readonly sentMs: number
  refillMs(tokens: number): number
  isContended(nowMs: number): boolean
}

export class PollPlace {
  readonly #account: PolledAccount
  /** When the place last had its turn, or was opened. */
  #sinceMs = 0
  /** When it was opened because others were waiting. Later, its own place in the queue would look the same. */
  #openedMs = 0
  /** The place is forgotten at this time. 0 if there is none. */
  #untilMs = 0
  /** A take that arrives between these times is on time. An earlier one shows nothing. */
  #promptFromMs = 0
  #promptUntilMs = 0
  #isPrompt = false

  constructor(account: PolledAccount) {
    this.#account = account
  }

  /** Frees the tokens that were kept for the place, if they cover `cost`. */
  collect(cost: number): void {
    if (this.#untilMs === 0) return
    const { queue } = this.#account
    const waiter = queue.get(this)
    if (waiter !== undefined && waiter.assigned >= cost) queue.leave(waiter)
  }

  /** Lets a take wait for the next draw in this place, if there is one, and its tokens are due soon after it arrived. */
  awaitDraw(cost: number, arrivedMs: number, nowMs: number): boolean {
    const { sentMs } = this.#account
    const dueMs = Math.max(nowMs, sentMs + this.#account.refillMs(cost))
    if (nowMs >= this.#untilMs || dueMs > arrivedMs + L.cycleMsMax) return false
    this.#enqueue(cost, nowMs + 2 * L.cycleMsMax, nowMs)
    return true
  }

  /** `arrivedMs` is when the take arrived, and `retryMs` when its caller should retry. */
  denied(cost: number, arrivedMs: number, retryMs: number, nowMs: number): void {
    const { queue } = this.#account
    if (nowMs >= this.#untilMs) {
      this.#leave()
      this.#untilMs = 0
      const othersWait = queue.size > 0 || nowMs - queue.servedMs < L.cycleMsMax || this.#account.isContended(nowMs)
      if (!othersWait) return
      this.#sinceMs = this.#openedMs = nowMs
    }
    const dueMs = retryMs + (retryMs - nowMs) * L.jitterRatio
    if (arrivedMs >= this.#promptFromMs) this.#isPrompt = arrivedMs < this.#promptUntilMs
    // If tokens come more often, a take that returns can wait for the next one.
    const isKept = this.#isPrompt && cost / this.#account.refillPerMs > L.cycleMsMax
    this.#promptFromMs = retryMs - this.#keepMs(cost)
    this.#promptUntilMs = dueMs + this.#keepMs(cost)
    this.#untilMs = dueMs + L.keyPollGraceMs + L.keyPollLateMs
    if (isKept) this.#enqueue(cost, this.#promptUntilMs, nowMs)
    else this.#leave()
  }

  /** Any admission is the place's turn, after which it moves to the end. */
  served(cost: number, nowMs: number): void {
    if (this.#untilMs === 0) return
    this.#leave()
    this.#sinceMs = nowMs
    this.#untilMs = nowMs - this.#openedMs < L.pollPlaceMs ? nowMs + L.keyPollGraceMs + L.keyPollLateMs : 0
    this.#promptFromMs = nowMs
    this.#promptUntilMs = nowMs + this.#keepMs(cost)
  }

  /** How long a turn is kept after its time: while that loses no refill, or else for a small part of a turn. */
  #keepMs(cost: number): number {
    const { burst, refillPerMs } = this.#account
    const ms = Math.max(L.pollKeepMsMin, (L.pollKeepShare * cost) / refillPerMs, (burst - cost) / refillPerMs)
    return Math.min(ms, L.keyPollGraceMs + L.keyPollLateMs)
  }

  /** The place keeps the cost with which it joined the queue. */
  #enqueue(cost: number, untilMs: number, nowMs: number): void {
    const { queue } = this.#account
    const waiter = queue.get(this) ?? queue.place(this, cost, cost, this.#sinceMs, nowMs)
    waiter.untilMs = untilMs
  }

  #leave(): void {
    const { queue } = this.#account
    const waiter = queue.get(this)
    if (waiter !== undefined) queue.passOn(waiter)
  }
}
