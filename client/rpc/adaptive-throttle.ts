/**
 * Holding back. Where a member refuses much of what this client asks because it has too much to do, asking on would only give it more. So the client
 * lets little more through than was accepted lately, and answers the rest itself (adaptive throttling, as in "Site Reliability Engineering",
 * chapter 21). Each kind of work has an account of its own: a member that refuses reads may well take acquires.
 * Must never hold back where less than a fifth is refused, nor for long after the last refusal, and costs two additions an answer while nothing is.
 */

import { CLASS, CRITICALITY, type Criticality, classOf, type Op } from '@leasehold/protocol/core'
import { type LeaseholdError, overloaded } from '../errors.js'
import type { Clocks } from '../time/clocks.js'
import { jitter } from '../util/backoff.js'
import type { Call } from './call.js'

/** So many are let through for each that was accepted. */
const FACTOR = 1.25
/** More, once nothing was refused for so long. */
const RECOVERY = { factor: 2, afterMs: 250 } as const
/** All, after so long. Who asks in bursts would never get there by doubling: what was accepted fades in his pauses. */
const CALM_MS = 2_000
/** So many that are asked for within this time are let through together, or not at all: a frame costs a member more than a request in it. */
const TOGETHER = { count: 16, withinMs: 0.5 } as const
/** What happened this long ago counts half. In the same time what is let through doubles, once the member takes all of it again. */
const HALF_LIFE_MS = 500
/** Refusals beyond the accepted that are not taken amiss: a few say nothing yet. */
const LENIENCE = 4
/** Who was held back may ask again after so long, or up to three times that. */
const COME_BACK_MS = 500
const CRITICALITIES = 3
const KINDS = (CLASS.audit + 1) * CRITICALITIES

/** What holds or frees something is never let go first, whoever asks: others wait for it. */
export function weightOf(op: Op, criticality: Criticality): Criticality {
  if (criticality !== CRITICALITY.sheddable || classOf(op, 1) > CLASS.release) return criticality
  return CRITICALITY.default
}

/** The account that a request belongs to. */
const kindOf = ({ op, criticality }: Call): number => classOf(op, 1) * CRITICALITIES + criticality!

export class AdaptiveThrottle {
  /** Answered, refused, and held back. */
  readonly #asked = new Float64Array(KINDS)
  readonly #accepted = new Float64Array(KINDS)
  #agedMs = Number.NEGATIVE_INFINITY
  /** Something was refused lately. */
  #wary = false

  readonly #seed: number
  /** Requests that were judged; and which of them was the last to have a draw of its own, and when. */
  #judged = 0
  #drawn = 0
  #drawnMs = Number.NEGATIVE_INFINITY
  /** When each kind was last refused. */
  readonly #refusedMs = new Float64Array(KINDS)

  /** `seed`: of its draws. */
  constructor(seed: number) {
    this.#seed = seed
  }

  accepted(call: Call): void {
    const kind = kindOf(call)
    this.#asked[kind]! += 1
    this.#accepted[kind]! += 1
  }

  refused(call: Call, nowMs: number): void {
    this.#age(nowMs)
    this.#wary = true
    this.#refusedMs[kindOf(call)] = nowMs
    this.#asked[kindOf(call)]! += 1
  }

  /** Why this request is not to be sent now, or null. */
  judge(call: Call, clocks: Clocks): LeaseholdError | null {
    if (!this.#wary) return null
    const nowMs = clocks.monotonicMs()
    const share = this.#shareOf(call, nowMs)
    if (share <= 0 || this.#draw(nowMs) >= share) return null
    this.#asked[kindOf(call)]! += 1
    const retryAfterMs = Math.round(COME_BACK_MS * (1 + 2 * jitter(this.#seed, this.#judged, 1)))
    const detail = 'not sent: members have too much to do, and refuse much of what this client asks'
    return overloaded(detail, { executed: 'no', retryAfterMs })
  }

  /** A retry would only take the place of a new request. That is worth it for one that is critical, or may wait. */
  forbidsRetry(call: Call, nowMs: number): boolean {
    return call.criticality !== CRITICALITY.critical && call.queuedForMs() === 0 && this.#shareOf(call, nowMs) > 0
  }

  /** Which part of such requests is held back. */
  #shareOf(call: Call, nowMs: number): number {
    if (!this.#wary || !call.deferrable || classOf(call.op, 1) <= CLASS.release) return 0
    this.#age(nowMs)
    const kind = kindOf(call)
    const calmMs = nowMs - this.#refusedMs[kind]!
    if (calmMs >= CALM_MS) return 0
    const asked = this.#asked[kind]!
    const factor = calmMs < RECOVERY.afterMs ? FACTOR : RECOVERY.factor
    return Math.max(0, asked - factor * this.#accepted[kind]! - LENIENCE) / (asked + 1)
  }

  #draw(nowMs: number): number {
    if (++this.#judged - this.#drawn >= TOGETHER.count || nowMs - this.#drawnMs >= TOGETHER.withinMs) {
      this.#drawn = this.#judged
      this.#drawnMs = nowMs
    }
    return jitter(this.#seed, this.#drawn, 0)
  }

  /** Another member has a mind of its own. */
  forget(): void {
    this.#asked.fill(0)
    this.#accepted.fill(0)
    this.#wary = false
  }

  #age(nowMs: number): void {
    const share = 0.5 ** ((nowMs - this.#agedMs) / HALF_LIFE_MS)
    this.#agedMs = nowMs
    let most = 0
    for (let kind = 0; kind < KINDS; kind++) {
      this.#asked[kind]! *= share
      this.#accepted[kind]! *= share
      most = Math.max(most, this.#asked[kind]! - this.#accepted[kind]!)
    }
    if (most < 0.5) this.#wary = false
  }
}
