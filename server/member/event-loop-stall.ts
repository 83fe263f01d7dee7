/**
 * Measures the longest event-loop stall, using libuv's own timer, which runs no JavaScript.
 *
 * At 10 ms resolution that timer wakes the process 100 times a second. So the fine resolution is used only while the
 * process is busy, and a coarse one while it is idle and has little that could stall the loop.
 */
import { monitorEventLoopDelay, performance } from 'node:perf_hooks'
import type { Clock } from '../ports/index.js'

const BUSY_RESOLUTION_MS = 10
const IDLE_RESOLUTION_MS = 100
const CHECK_INTERVAL_MS = 1_000
/** The utilization at which the process counts as busy. An idle cluster member uses about a fifth of this. */
const BUSY_UTILIZATION = 0.05
const NS_PER_MS = 1e6

/** The part of Node's `IntervalHistogram` that is used. `max` is the longest interval between two ticks, in ns. */
export interface DelayHistogram {
  readonly max: number
  enable(): void
  disable(): void
  reset(): void
}

export interface EventLoopStallDeps {
  readonly clock: Pick<Clock, 'every'>
  readonly monitor: (resolutionMs: number) => DelayHistogram
  /** Event-loop utilization since the last call, from 0 to 1. */
  readonly load: () => number
}

export class EventLoopStallMonitor {
  readonly #idle: DelayHistogram
  readonly #busy: DelayHistogram
  readonly #stop: () => void
  #isBusy = true
  #worstMs = 0

  constructor({ clock, monitor, load }: EventLoopStallDeps) {
    this.#idle = monitor(IDLE_RESOLUTION_MS)
    this.#busy = monitor(BUSY_RESOLUTION_MS)
    this.#busy.enable()
    this.#stop = clock.every(CHECK_INTERVAL_MS, () => this.#setBusy(load() >= BUSY_UTILIZATION))
  }

  /** The longest stall since the last call, in seconds. Accurate to 10 ms while busy and 100 ms while idle. */
  take(): number {
    this.#collect()
    const worstMs = this.#worstMs
    this.#worstMs = 0
    return worstMs / 1_000
  }

  /** Idempotent. */
  close(): void {
    this.#stop()
    this.#monitor.disable()
  }

  get #monitor(): DelayHistogram {
    return this.#isBusy ? this.#busy : this.#idle
  }

  #setBusy(busy: boolean): void {
    if (busy === this.#isBusy) return
    this.#collect()
    this.#monitor.disable()
    this.#isBusy = busy
    this.#monitor.enable()
  }

  #collect(): void {
    const monitor = this.#monitor
    // The interval between two ticks is the resolution plus the stall.
    const resolutionMs = this.#isBusy ? BUSY_RESOLUTION_MS : IDLE_RESOLUTION_MS
    this.#worstMs = Math.max(this.#worstMs, monitor.max / NS_PER_MS - resolutionMs)
    monitor.reset()
  }
}

export function monitorEventLoop(clock: Clock): EventLoopStallMonitor {
  let before = performance.eventLoopUtilization()
  return new EventLoopStallMonitor({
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
