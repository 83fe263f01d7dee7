/**
 * Time-slices long work, such as catch-up, so that the event loop stays responsive. A member that is far behind sleeps
 * after each slice for as long as the slice took, so it uses at most half a CPU. Urgent work, such as the leader's,
 * only yields to the event loop.
 */
import type { Clock } from '../ports/index.js'
import { LOG_LIMITS } from './limits.js'

export class TimeSlicer {
  readonly #clock: Clock
  readonly #onResume: () => void
  #sleeping = false
  #yielding = false

  /** `onResume` is called when the next slice may start. */
  constructor(clock: Clock, onResume: () => void) {
    this.#clock = clock
    this.#onResume = onResume
  }

  get sleeping(): boolean {
    return this.#sleeping
  }

  /** Sleeps after a slice that took `workedMs`. */
  sleep(workedMs: number): void {
    if (this.#sleeping) return
    this.#sleeping = true
    this.#clock.after(Math.min(workedMs, LOG_LIMITS.catchUpPauseMsMax), this.#afterSleep)
  }

  /** Resumes on the next event-loop iteration. */
  yield(): void {
    if (this.#yielding) return
    this.#yielding = true
    this.#clock.soon(this.#afterYield)
  }

  readonly #afterSleep = (): void => {
    this.#sleeping = false
    this.#onResume()
  }

  readonly #afterYield = (): void => {
    this.#yielding = false
    this.#onResume()
  }
}
