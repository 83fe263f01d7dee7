/**
 * Who asks for how much lately, whether it was let in or not. What a principal has on its way does not tell: one who asks for little has a whole burst
 * there after each standstill, and one who is mostly refused has next to nothing. Must never walk over all principals.
 */
import { LIMITER } from '../limits.js'

export interface Asker {
  /** Its requests: each period halves those before it. */
  asked: number
  /** The period as of which that is. */
  period: number
}

export class RequestRates {
  #period = 0
  /** Of the one who asks for most, and of all. */
  #most = 0
  #all = 0
  /** How many have asked in this period, and in the one before. */
  #askers = 0
  #askersBefore = 0

  at(nowMs: number): void {
    const period = Math.floor(nowMs / LIMITER.demandMs)
    if (period <= this.#period) return
    const left = 0.5 ** (period - this.#period)
    this.#most *= left
    this.#all *= left
    this.#period = period
    this.#askersBefore = this.#askers
    this.#askers = 0
  }

  count(asker: Asker): void {
    if (asker.period !== this.#period) {
      asker.asked *= 0.5 ** (this.#period - asker.period)
      asker.period = this.#period
      this.#askers++
    }
    this.#all++
    if (++asker.asked > this.#most) this.#most = asker.asked
  }

  /** This one asks for a large part of all, and for many times as much as the others do on average, who matter together. */
  isGreedy({ asked }: Asker): boolean {
    const rest = this.#all - asked
    if (asked < this.#all * LIMITER.greedyShare || rest < this.#all * LIMITER.othersShare) return false
    return asked * (Math.max(this.#askers, this.#askersBefore) - 1) >= rest * LIMITER.greedyTimes
  }

  /** Another one asks for a large part of all, and for many times as much as this one. */
  isModest({ asked }: Asker): boolean {
    return this.#most >= this.#all * LIMITER.greedyShare && asked * LIMITER.greedyTimes <= this.#most
  }
}
