/**
 * Holding back. Where a member refuses most of what this client asks because it has too much to do, asking on would only give it more. So the client
 * lets no more through than twice what was accepted lately, and answers the rest itself (adaptive throttling, as in "Site Reliability Engineering",
 * chapter 21). Each kind of work has an account of its own: a member that refuses reads may well take acquires.
 * Must never hold back where less than half is refused, and costs two additions an answer while nothing is.
 */
import { CLASS, CRITICALITY, type Criticality, classOf, type Op } from '@leasehold/protocol'
import type { Call } from './call.js'
import type { Clocks } from './clocks.js'
import { type LeaseholdError, overloaded } from './errors.js'
import { jitter } from './retry.js'

/** So many are let through for each that was accepted. */
const FACTOR = 2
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

export class Restraint {
  /** Answered, refused, and held back. */
  readonly #asked = new Float64Array(KINDS)
  readonly #accepted = new Float64Array(KINDS)
  #agedMs = Number.NEGATIVE_INFINITY
  /** Something was refused lately. */
  #wary = false

  readonly #seed: number
  /** Requests that were judged. */
  #judged = 0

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
    this.#asked[kindOf(call)]! += 1
  }

  /** Why this request is not to be sent now, or null. */
  judge(call: Call, clocks: Clocks): LeaseholdError | null {
    if (!this.#wary || !call.deferrable || classOf(call.op, 1) <= CLASS.release) return null
    this.#age(clocks.monotonicMs())
    const kind = kindOf(call)
    const asked = this.#asked[kind]!
    const excess = asked - FACTOR * this.#accepted[kind]! - LENIENCE
    const draw = jitter(this.#seed, ++this.#judged, 0)
    if (draw >= excess / (asked + 1)) return null
    this.#asked[kind]! += 1
    const retryAfterMs = Math.round(COME_BACK_MS * (1 + 2 * jitter(this.#seed, this.#judged, 1)))
    const detail = 'not sent: members have too much to do, and refuse most of what this client asks'
    return overloaded(detail, { executed: 'no', retryAfterMs })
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
