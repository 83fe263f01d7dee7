/**
 * Replays a tick that an idle member did not wake up for. The tick has nothing to do, but tick counts must stay exact.
 * So it runs before the first input that arrives after it was due, or at the following tick at the latest.
 */
import type { Clock } from '../../ports/index.js'
import { LOG_LIMITS } from '../limits.js'

const NONE = Number.POSITIVE_INFINITY

export class SkippedTick {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #onTick: () => void
  #dueMs = NONE

  constructor(clock: Pick<Clock, 'monotonicMs'>, tick: () => void) {
    this.#clock = clock
    this.#onTick = tick
  }

  /** Skips the next tick. Call it during a tick. */
  skip(): true {
    this.#dueMs = this.#clock.monotonicMs() + LOG_LIMITS.tickMs
    return true
  }

  /** Runs the skipped tick if it is overdue. Call it before every input. */
  replayIfDue(): void {
    if (this.#dueMs !== NONE && this.#clock.monotonicMs() >= this.#dueMs) this.#replay()
  }

  /** Runs a regular tick, preceded by the skipped one if that is still pending. */
  tick(): void {
    this.#replay()
    this.#onTick()
  }

  #replay(): void {
    if (this.#dueMs === NONE) return
    this.#dueMs = NONE
    this.#onTick()
  }
}
