/**
 * The replica's periodic timer. It fires at every tick, or at every second tick while the replica is idle. It never
 * skips two in a row, so work that starts without notifying the replica waits at most two ticks.
 */
import { LOG_LIMITS } from '../log/index.js'
import type { Clock } from '../ports/index.js'

const { tickMs } = LOG_LIMITS

export class Ticks {
  readonly #clock: Pick<Clock, 'every'>
  /** Returns whether the next tick may be skipped. */
  readonly #onTick: () => boolean
  #periodMs: number = tickMs
  #stop: () => void
  #stopped = false

  constructor(clock: Pick<Clock, 'every'>, onTick: () => boolean) {
    this.#clock = clock
    this.#onTick = onTick
    this.#stop = clock.every(tickMs, this.#tick, 0)
  }

  /** Safe to call twice, and from within a tick. */
  stop(): void {
    this.#stopped = true
    this.#stop()
  }

  readonly #tick = (): void => {
    const periodMs = this.#onTick() ? 2 * tickMs : tickMs
    if (this.#stopped || periodMs === this.#periodMs) return
    this.#periodMs = periodMs
    this.#stop()
    this.#stop = this.#clock.every(periodMs, this.#tick, 0)
  }
}
