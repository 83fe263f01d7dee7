/** A FIFO queue of the takes that are waiting for one quota in this process. Every operation takes constant time. */

import { CRITICALITY, type Criticality } from '@leasehold/protocol'
import type { LeaseholdError } from '../errors.js'
import { Timeout } from '../time/timer-wheel.js'
import type { Taken } from './types.js'

export interface TakeRequest {
  readonly tokens: number
  /** The fewest tokens that satisfy the take. */
  readonly least: number
  readonly sinceMs: number
  /** The quota was known to be exhausted when the take arrived. */
  readonly wasExhausted: boolean
  /** Null for the client's default. */
  readonly criticality: Criticality | null
  readonly done: (taken: Taken) => void
  readonly failed: (error: LeaseholdError) => void
}

export interface QueuedTake extends TakeRequest {
  readonly timeout: Timeout
  older: QueuedTake | null
  newer: QueuedTake | null
}

export class TakeQueue {
  first: QueuedTake | null = null
  #last: QueuedTake | null = null
  /** The oldest take that `takeUnchecked` has not returned yet. */
  #unchecked: QueuedTake | null = null
  size = 0
  /** The total cost of all queued takes. */
  tokens = 0
  #critical = 0
  #default = 0
  #sheddable = 0

  add(request: TakeRequest, timedOut: (take: QueuedTake, nowMs: number) => void): QueuedTake {
    const { tokens, least, sinceMs, wasExhausted, criticality, done, failed } = request
    const timeout = new Timeout((nowMs) => timedOut(take, nowMs))
    const take: QueuedTake = {
      tokens,
      least,
      sinceMs,
      wasExhausted,
      criticality,
      done,
      failed,
      timeout,
      older: this.#last,
      newer: null,
    }
    if (this.#last === null) this.first = take
    else this.#last.newer = take
    this.#last = take
    this.#unchecked ??= take
    this.#count(take, 1)
    return take
  }

  /** `take` must be in the queue. */
  remove(take: QueuedTake): void {
    const { older, newer } = take
    if (older === null) this.first = newer
    else older.newer = newer
    if (newer === null) this.#last = older
    else newer.older = older
    if (this.#unchecked === take) this.#unchecked = newer
    this.#count(take, -1)
  }

  /** Returns each take once, oldest first. */
  takeUnchecked(): QueuedTake | null {
    const take = this.#unchecked
    this.#unchecked = take?.newer ?? null
    return take
  }

  /** The highest criticality in the queue, because one draw serves all takes. Null for the client's default. */
  get criticality(): Criticality | null {
    if (this.#critical > 0) return CRITICALITY.critical
    if (this.#default > 0) return CRITICALITY.default
    return this.size > 0 && this.#sheddable === this.size ? CRITICALITY.sheddable : null
  }

  #count({ tokens, criticality }: QueuedTake, sign: 1 | -1): void {
    this.size += sign
    this.tokens += sign * tokens
    if (criticality === CRITICALITY.critical) this.#critical += sign
    if (criticality === CRITICALITY.default) this.#default += sign
    if (criticality === CRITICALITY.sheddable) this.#sheddable += sign
  }
}
