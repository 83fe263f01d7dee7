/**
 * Exponentially decayed request counts per principal, admitted or not, which identify heavy and light clients.
 * In-flight counts cannot: a light client has a whole burst in flight after each stall, and a client that is mostly
 * rejected has almost nothing. Every operation is O(1): none may iterate over the principals.
 */
import { LIMITER } from '../limits.js'

export interface RequestCount {
  /** Number of requests, halved with each period. */
  requests: number
  /** The period up to which `requests` has been decayed. */
  period: number
}

export class RequestRates {
  #period = 0
  /** The decayed count of the principal with the most requests. */
  #highest = 0
  #total = 0
  /** Number of principals that sent a request in this period. */
  #senders = 0
  #previousSenders = 0

  advance(nowMs: number): void {
    const period = Math.floor(nowMs / LIMITER.recentMs)
    if (period <= this.#period) return
    const decay = 0.5 ** (period - this.#period)
    this.#highest *= decay
    this.#total *= decay
    this.#period = period
    this.#previousSenders = this.#senders
    this.#senders = 0
  }

  count(sender: RequestCount): void {
    if (sender.period !== this.#period) {
      sender.requests *= 0.5 ** (this.#period - sender.period)
      sender.period = this.#period
      this.#senders++
    }
    this.#total++
    if (++sender.requests > this.#highest) this.#highest = sender.requests
  }

  /** True if it sends a large share of all requests and many times the others' average, and the others matter. */
  isHeavy({ requests }: RequestCount): boolean {
    const others = this.#total - requests
    if (requests < this.#total * LIMITER.heavyShare || others < this.#total * LIMITER.othersShareMin) return false
    return requests * (Math.max(this.#senders, this.#previousSenders) - 1) >= others * LIMITER.heavyFactor
  }

  /** True if another principal sends a large share of all requests, and many times as many as this one. */
  isLight({ requests }: RequestCount): boolean {
    return this.#highest >= this.#total * LIMITER.heavyShare && requests * LIMITER.heavyFactor <= this.#highest
  }
}
