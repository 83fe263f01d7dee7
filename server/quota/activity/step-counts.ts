/** One quota's counts in each recent step, in a ring of fixed size. Steps are numbered from 0, and never decrease. */
import { QUOTA_LIMITS as L } from '../limits.js'
import { NO_TAKES, SERIES_KINDS, type TakeCounts } from './report.js'

export const ADMITTED = SERIES_KINDS.indexOf('admitted')
export const DENIED = SERIES_KINDS.indexOf('denied')
export const SHADOW_DENIED = SERIES_KINDS.indexOf('shadowDenied')
export const SPENT = SERIES_KINDS.indexOf('spent')

export const STEPS_KEPT = L.activityPeriods * L.activityStepsPerPeriod
const WIDTH = SERIES_KINDS.length

export class StepCounts {
  readonly hash: number
  /** The version at which the quota was created. */
  readonly made: number
  /** Distinguishes the quota from a deleted one of the same name. */
  readonly id: string
  /** The latest step that has a count. */
  lastStep: number
  /** The latest step that has a denial, real or in shadow mode. */
  lastDeniedStep = Number.NEGATIVE_INFINITY
  /** Exact up to 16 million per step, in half the memory of doubles. */
  readonly #counts = new Float32Array(STEPS_KEPT * WIDTH)
  /** The takes of all steps before `lastStep`. */
  #earlier = NO_TAKES

  constructor(name: string, made: number, hash: number, step: number) {
    this.made = made
    this.id = `${made} ${name}`
    this.hash = hash
    this.lastStep = step
  }

  add(kind: number, count: number, step: number): void {
    if (step !== this.lastStep) this.#advance(step)
    this.#counts[offsetOf(step) + kind]! += count
  }

  at(kind: number, step: number): number {
    const isKept = step >= 0 && step <= this.lastStep && step > this.lastStep - STEPS_KEPT
    return isKept ? this.#counts[offsetOf(step) + kind]! : 0
  }

  sumFrom(kind: number, firstStep: number): number {
    let sum = 0
    for (let step = firstStep; step <= this.lastStep; step++) sum += this.at(kind, step)
    return sum
  }

  /** The takes of all steps, including those that have left the ring. */
  get totals(): TakeCounts {
    return {
      admitted: this.#earlier.admitted + this.at(ADMITTED, this.lastStep),
      denied: this.#earlier.denied + this.at(DENIED, this.lastStep),
      shadowDenied: this.#earlier.shadowDenied + this.at(SHADOW_DENIED, this.lastStep),
    }
  }

  #advance(to: number): void {
    this.#earlier = this.totals
    for (let step = Math.max(this.lastStep, to - STEPS_KEPT) + 1; step <= to; step++)
      this.#counts.fill(0, offsetOf(step), offsetOf(step) + WIDTH)
    this.lastStep = to
  }
}

const offsetOf = (step: number): number => (step % STEPS_KEPT) * WIDTH
