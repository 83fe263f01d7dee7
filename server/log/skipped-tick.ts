/**
 * The tick that a member at rest does not wake up for. Nothing would have come of it; but those who count ticks must not notice: so it is
 * made up for before anything that comes in after its time, and at the next tick at the latest.
 */
import type { Clock } from '../ports/index.js'
import { LOG_LIMITS } from './limits.js'

const NONE = Number.POSITIVE_INFINITY

export class SkippedTick {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #tick: () => void
  #dueMs = NONE

  constructor(clock: Pick<Clock, 'monotonicMs'>, tick: () => void) {
    this.#clock = clock
    this.#tick = tick
  }

  /** The next one is left out. Called at a tick; true. */
  begin(): true {
    this.#dueMs = this.#clock.monotonicMs() + LOG_LIMITS.tickMs
    return true
  }

  /** Something comes in. */
  makeUp(): void {
    if (this.#dueMs !== NONE && this.#clock.monotonicMs() >= this.#dueMs) this.#end()
  }

  /** The tick after it is here, or the next one, where none was left out. */
  next(): void {
    this.#end()
    this.#tick()
  }

  #end(): void {
    if (this.#dueMs === NONE) return
    this.#dueMs = NONE
    this.#tick()
  }
}
