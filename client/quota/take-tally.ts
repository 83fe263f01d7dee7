/** Counts the takes that this process decides locally, until the next draw or usage report carries the counts along. */

import { LIMITS } from '@leasehold/protocol'

/** A member dates counts by their arrival, so older denials would look like a current shortage. */
const STALE_MS = 60_000

export class TakeTally {
  admitted = 0
  #denied = 0
  #shadowDenied = 0
  #firstDeniedMs = Number.NEGATIVE_INFINITY
  #ignoresDenials = false
  readonly #onFirstDenial: (nowMs: number) => void

  constructor(onFirstDenial: (nowMs: number) => void) {
    this.#onFirstDenial = onFirstDenial
  }

  get hasDenials(): boolean {
    return this.#denied + this.#shadowDenied > 0
  }

  /** Runs a take whose denial is not final. An admission in shadow mode is final, and still counts. */
  withoutDenials<T>(take: () => T): T {
    this.#ignoresDenials = true
    try {
      return take()
    } finally {
      this.#ignoresDenials = false
    }
  }

  /** The quota is exhausted or paused. In shadow mode, the caller also counts the admission. */
  countDenial(isShadow: boolean, nowMs: number): void {
    if (this.#ignoresDenials && !isShadow) return
    this.#dropStale(nowMs)
    if (!this.hasDenials) {
      this.#firstDeniedMs = nowMs
      this.#onFirstDenial(nowMs)
    }
    if (isShadow) this.#shadowDenied++
    else this.#denied++
  }

  /** Returns the counts and starts over. They are lost if their request is, and so never counted twice. */
  drain(nowMs: number): Record<'admitted' | 'denied' | 'shadowDenied', number | undefined> {
    this.#dropStale(nowMs)
    const counts = { admitted: cap(this.admitted), denied: cap(this.#denied), shadowDenied: cap(this.#shadowDenied) }
    this.admitted = this.#denied = this.#shadowDenied = 0
    return counts
  }

  #dropStale(nowMs: number): void {
    if (nowMs - this.#firstDeniedMs > STALE_MS) this.#denied = this.#shadowDenied = 0
  }
}

/** A count of 0 is not sent. */
const cap = (count: number): number | undefined => Math.min(count, LIMITS.quotaTokensMax) || undefined
