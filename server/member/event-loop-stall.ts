/**
 * How long the event loop stood still: while it does, nothing is answered and no timer fires. Measured by libuv's own
 * timer (no JavaScript runs for it), because a timer of ours could only say it afterwards and for itself.
 *
 * That timer wakes the process, a hundred times a second where it is to be exact. So it is exact while the process works anyway,
 * and looks seldom while it rests: there is little then that could hold the loop up.
 */
import { monitorEventLoopDelay, performance } from 'node:perf_hooks'
import type { Clock } from '../ports/index.js'

const BUSY_RESOLUTION_MS = 10
const IDLE_RESOLUTION_MS = 100
const LOOK_MS = 1_000
/** Who works for a larger share of the time is busy. An idle member of a cluster needs a fifth of it. */
const BUSY_SHARE = 0.05
const NS_PER_MS = 1e6

export interface LoopStall {
  /** The longest stall since the last call, in seconds; 0 where the loop kept up. Exact to 10 ms, or 100 ms where it rested until then. */
  take(): number
  /** Safe to call twice. */
  close(): void
}

/** As Node measures it: the longest time from one tick of libuv's timer to the next. */
export interface Monitor {
  readonly max: number
  /** Begins anew. */
  enable(): void
  disable(): void
  reset(): void
}

export interface EventLoopStallDeps {
  readonly clock: Pick<Clock, 'every'>
  readonly monitor: (resolutionMs: number) => Monitor
  /** The share of the time since the last call in which the loop worked. */
  readonly load: () => number
}

export class StallWatch implements LoopStall {
  readonly #idle: Monitor
  readonly #busy: Monitor
  readonly #stop: () => void
  #isBusy = true
  #worstMs = 0

  constructor({ clock, monitor, load }: EventLoopStallDeps) {
    this.#idle = monitor(IDLE_RESOLUTION_MS)
    this.#busy = monitor(BUSY_RESOLUTION_MS)
    this.#busy.enable()
    this.#stop = clock.every(LOOK_MS, () => this.#look(load() >= BUSY_SHARE))
  }

  take(): number {
    this.#gather()
    const worstMs = this.#worstMs
    this.#worstMs = 0
    return worstMs / 1_000
  }

  close(): void {
    this.#stop()
    this.#monitor.disable()
  }

  get #monitor(): Monitor {
    return this.#isBusy ? this.#busy : this.#idle
  }

  #look(busy: boolean): void {
    if (busy === this.#isBusy) return
    this.#gather()
    this.#monitor.disable()
    this.#isBusy = busy
    this.#monitor.enable()
  }

  #gather(): void {
    const monitor = this.#monitor
    // From one tick to the next there is the resolution, and what came in between.
    const resolutionMs = this.#isBusy ? BUSY_RESOLUTION_MS : IDLE_RESOLUTION_MS
    this.#worstMs = Math.max(this.#worstMs, monitor.max / NS_PER_MS - resolutionMs)
    monitor.reset()
  }
}

export function watchLoop(clock: Clock): LoopStall {
  let before = performance.eventLoopUtilization()
  return new StallWatch({
    clock,
    monitor: (resolution) => monitorEventLoopDelay({ resolution }),
    load() {
      const now = performance.eventLoopUtilization()
      const { utilization } = performance.eventLoopUtilization(now, before)
      before = now
      return utilization
    },
  })
}
