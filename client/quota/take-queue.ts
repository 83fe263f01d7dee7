/** A FIFO queue of the takes that are waiting for one quota or key in this process. Every change takes constant time. */

import { CRITICALITY, type Criticality } from '@leasehold/protocol'
import type { LeaseholdError } from '../errors.js'
import { Timeout } from '../time/timer-wheel.js'

/** The most takes that may wait for one quota in this process. */
export const WAITING_MAX = 65_536

export interface TakeRequest<Result> {
  readonly tokens: number
  /** The fewest tokens that satisfy the take. */
  readonly least: number
  /** Null for the client's default. */
  readonly criticality: Criticality | null
  readonly done: (result: Result) => void
  readonly failed: (error: LeaseholdError) => void
}

export type Queued<Request> = Request & {
  readonly timeout: Timeout
  /** False once it has left the queue. */
  waiting: boolean
  older: Queued<Request> | null
  newer: Queued<Request> | null
}

export class TakeQueue<Request extends TakeRequest<never>> {
  first: Queued<Request> | null = null
  #last: Queued<Request> | null = null
  /** The oldest take that `takeUnchecked` has not returned yet. */
  #unchecked: Queued<Request> | null = null
  size = 0
  /** The total cost of all queued takes. */
  tokens = 0
  #critical = 0
  #default = 0
  #sheddable = 0

  /** Appends `request` itself, after adding the queue's fields to it. */
  add(request: Request, timedOut: (take: Queued<Request>, nowMs: number) => void): Queued<Request> {
    const timeout = new Timeout((nowMs) => timedOut(take, nowMs))
    const take: Queued<Request> = Object.assign(request, { timeout, waiting: true, older: this.#last, newer: null })
    if (this.#last === null) this.first = take
    else this.#last.newer = take
    this.#last = take
    this.#unchecked ??= take
    this.#count(take, 1)
    return take
  }

  /** `take` must be in the queue. */
  remove(take: Queued<Request>): void {
    const { older, newer } = take
    if (older === null) this.first = newer
    else older.newer = newer
    if (newer === null) this.#last = older
    else newer.older = older
    if (this.#unchecked === take) this.#unchecked = newer
    take.waiting = false
    this.#count(take, -1)
  }

  /** Returns each take once, oldest first. */
  takeUnchecked(): Queued<Request> | null {
    const take = this.#unchecked
    this.#unchecked = take?.newer ?? null
    return take
  }

  /** When the first of its takes times out. */
  earliestDeadlineMs(): number {
    let earliestMs = Number.POSITIVE_INFINITY
    for (let take = this.first; take !== null; take = take.newer)
      earliestMs = Math.min(earliestMs, take.timeout.deadlineMs)
    return earliestMs
  }

  /** The highest criticality in the queue, because one draw serves all takes. Null for the client's default. */
  get criticality(): Criticality | null {
    if (this.#critical > 0) return CRITICALITY.critical
    if (this.#default > 0) return CRITICALITY.default
    return this.size > 0 && this.#sheddable === this.size ? CRITICALITY.sheddable : null
  }

  #count({ tokens, criticality }: Queued<Request>, sign: 1 | -1): void {
    this.size += sign
    this.tokens += sign * tokens
    if (criticality === CRITICALITY.critical) this.#critical += sign
    if (criticality === CRITICALITY.default) this.#default += sign
    if (criticality === CRITICALITY.sheddable) this.#sheddable += sign
  }
}
