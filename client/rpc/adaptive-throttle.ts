/**
 * Holding back. Where a member refuses much of what this client asks because it has too much to do, asking on would only give it more. So the client
 * lets little more through than was accepted lately, and answers the rest itself (adaptive throttling, as in "Site Reliability Engineering",
 * chapter 21). Each kind of work has an account of its own: a member that refuses reads may well take acquires.
 * Must never hold back where less than a fifth is refused, nor for long after the last refusal, and costs two additions an answer while nothing is.
 */

import { CLASS, CRITICALITY, type Criticality, classOf, type Op } from '@leasehold/protocol/core'
import { type LeaseholdError, overloadedError } from '../errors.js'
import type { Clocks } from '../time/clocks.js'
import { jitter } from '../util/backoff.js'
import type { Call } from './call.js'

/** So many are let through for each that was accepted. */
const FACTOR = 1.25
/** More, once nothing was refused for so long. */
const RECOVERY = { factor: 2, afterMs: 250 } as const
/** All, after so long. Who asks in bursts would never get there by doubling: what was accepted fades in his pauses. */
const OVERLOAD_END_MS = 2_000
/** So many that are asked for within this time are let through together, or not at all: a frame costs a member more than a request in it. */
const GROUP = { count: 16, withinMs: 0.5 } as const
/** What happened this long ago counts half. In the same time what is let through doubles, once the member takes all of it again. */
const HALF_LIFE_MS = 500
/** Refusals beyond the accepted that are not taken amiss: a few say nothing yet. */
const TOLERANCE = 4
/** Who was held back may ask again after so long, or up to three times that. */
const RETRY_AFTER_MS = 500
const CRITICALITIES = 3
const KINDS = (CLASS.audit + 1) * CRITICALITIES

/** What holds or frees something is never let go first, whoever asks: others wait for it. */
export function effectiveCriticality(op: Op, criticality: Criticality): Criticality {
  if (criticality !== CRITICALITY.sheddable || classOf(op, 1) > CLASS.release) return criticality
  return CRITICALITY.default
}

/** The account that a request belongs to. */
const kindOf = ({ op, criticality }: Call): number => classOf(op, 1) * CRITICALITIES + criticality!

export class AdaptiveThrottle {
  /** Answered, refused, and held back. */
  readonly #requested = new Float64Array(KINDS)
  readonly #accepted = new Float64Array(KINDS)
  #decayedMs = Number.NEGATIVE_INFINITY
  /** Something was refused lately. */
  #active = false

  readonly #seed: number
  /** Requests that were judged; and which of them was the last to have a draw of its own, and when. */
  #checks = 0
  #groupStart = 0
  #groupStartMs = Number.NEGATIVE_INFINITY
  /** When each kind was last refused. */
  readonly #rejectedMs = new Float64Array(KINDS)

  /** `seed`: of its draws. */
  constructor(seed: number) {
    this.#seed = seed
  }

  accepted(call: Call): void {
    const kind = kindOf(call)
    this.#requested[kind]! += 1
    this.#accepted[kind]! += 1
  }

  rejected(call: Call, nowMs: number): void {
    this.#decay(nowMs)
    this.#active = true
    this.#rejectedMs[kindOf(call)] = nowMs
    this.#requested[kindOf(call)]! += 1
  }

  /** Why this request is not to be sent now, or null. */
  check(call: Call, clocks: Clocks): LeaseholdError | null {
    if (!this.#active) return null
    const nowMs = clocks.monotonicMs()
    const share = this.#shedProbability(call, nowMs)
    if (share <= 0 || this.#roll(nowMs) >= share) return null
    this.#requested[kindOf(call)]! += 1
    const retryAfterMs = Math.round(RETRY_AFTER_MS * (1 + 2 * jitter(this.#seed, this.#checks, 1)))
    const detail = 'not sent: members have too much to do, and refuse much of what this client asks'
    return overloadedError(detail, { executed: 'no', retryAfterMs })
  }

  /** A retry would only take the place of a new request. That is worth it for one that is critical, or may wait. */
  forbidsRetry(call: Call, nowMs: number): boolean {
    return (
      call.criticality !== CRITICALITY.critical && call.queuedForMs() === 0 && this.#shedProbability(call, nowMs) > 0
    )
  }

  /** Which part of such requests is held back. */
  #shedProbability(call: Call, nowMs: number): number {
    if (!this.#active || !call.paced || classOf(call.op, 1) <= CLASS.release) return 0
    this.#decay(nowMs)
    const kind = kindOf(call)
    const sinceRejectionMs = nowMs - this.#rejectedMs[kind]!
    if (sinceRejectionMs >= OVERLOAD_END_MS) return 0
    const requested = this.#requested[kind]!
    const factor = sinceRejectionMs < RECOVERY.afterMs ? FACTOR : RECOVERY.factor
    return Math.max(0, requested - factor * this.#accepted[kind]! - TOLERANCE) / (requested + 1)
  }

  #roll(nowMs: number): number {
    if (++this.#checks - this.#groupStart >= GROUP.count || nowMs - this.#groupStartMs >= GROUP.withinMs) {
      this.#groupStart = this.#checks
      this.#groupStartMs = nowMs
    }
    return jitter(this.#seed, this.#groupStart, 0)
  }

  /** Another member has a mind of its own. */
  reset(): void {
    this.#requested.fill(0)
    this.#accepted.fill(0)
    this.#active = false
  }

  #decay(nowMs: number): void {
    const share = 0.5 ** ((nowMs - this.#decayedMs) / HALF_LIFE_MS)
    this.#decayedMs = nowMs
    let most = 0
    for (let kind = 0; kind < KINDS; kind++) {
      this.#requested[kind]! *= share
      this.#accepted[kind]! *= share
      most = Math.max(most, this.#requested[kind]! - this.#accepted[kind]!)
    }
    if (most < 0.5) this.#active = false
  }
}
