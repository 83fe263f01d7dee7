/** Keeps tokens on hand for a recent `tryTake` caller, by drawing before its stock (stock.ts) runs low or expires. */

import { DRAW_STOCK } from '@leasehold/protocol'
import { Alarm } from '../time/timer-wheel.js'
import type { DrawSender } from './draw-sender.js'
import type { QuotaState } from './quota-state.js'
import { BURST_MS, Stock } from './stock.js'

/** A stock is renewed this long before it expires, which is before the UsageReporter would return it. */
const RENEW_MS = 1_500
/** The time between requests for stock while the quota is exhausted. */
const RESTOCK_RETRY_MS = 1_000

export class Restocker {
  readonly #state: QuotaState
  readonly #draws: DrawSender
  readonly #stock = new Stock()
  #restockedMs = Number.NEGATIVE_INFINITY
  readonly #alarm = new Alarm((nowMs) => this.#restock(nowMs))

  constructor(state: QuotaState, draws: DrawSender) {
    this.#state = state
    this.#draws = draws
  }

  /** Records the cost of a `tryTake`. */
  record(tokens: number): void {
    const stock = this.#stock
    if (stock.requested === 0) this.#checkBy(this.#state.deps.clocks.monotonicMs() + BURST_MS)
    stock.requested += tokens
    if (tokens > stock.largest) stock.largest = tokens
  }

  /** Records the largest stock that the member allows. */
  setAllowed(tokens: number): void {
    this.#stock.allowed = tokens
  }

  close(): void {
    this.#state.deps.wheel.clear(this.#alarm)
  }

  #checkBy(dueMs: number): void {
    const alarm = this.#alarm
    if (alarm.bucket < 0 || dueMs < alarm.dueMs) this.#state.deps.wheel.set(alarm, dueMs)
  }

  /** Requests stock if it is low or about to expire. */
  #restock(nowMs: number): void {
    const state = this.#state
    const stock = this.#stock
    stock.measure(nowMs)
    if (state.closed || !stock.isWarm(nowMs) || this.#draws.failure?.error.retryable === false) return
    const pausedMs = state.pause.leftMs(nowMs)
    if (pausedMs > 0) {
      this.#draws.pollPause(nowMs)
      this.#checkBy(nowMs + Math.min(pausedMs, BURST_MS))
      return
    }
    if (!this.#draws.lastReply.isCapable) return
    const empty = state.exhaustion.leftMs(stock.cost, nowMs) > 0
    // Stocks never take more than half of a bucket. If it is empty, ask anyway, to learn of a raised limit.
    if (2 * stock.cost > state.spec.limit && !empty) return
    const renewMs = (state.allotment?.leftMs(state.timeline) ?? 0) - RENEW_MS
    const left = state.peek()
    if (renewMs > 0 && left > 0 && left >= Math.min(stock.target, stock.allowed)) {
      this.#checkBy(nowMs + renewMs)
      return
    }
    const delayMs = (empty ? this.#draws.drawnMs + RESTOCK_RETRY_MS : this.#restockedMs + BURST_MS) - nowMs
    this.#checkBy(nowMs + (delayMs > 0 ? delayMs : BURST_MS))
    if (delayMs > 0 || state.waiting.size > 0) return
    if (!this.#draws.inFlight) this.#restockedMs = nowMs
    const { target: tokens, cost: least } = stock
    this.#draws.request(
      (capable) =>
        capable ? { kind: 'stock', tokens, least, waitMs: DRAW_STOCK } : { kind: 'plain', tokens: least, least },
      nowMs,
    )
  }
}
