/** Counts the work in flight under one lease, so that a handover can refuse new work and wait for the rest. */

import type { Clocks } from '../time/clocks.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'
import { onAbort } from '../util/abort.js'

export interface DrainDeps {
  readonly clocks: Clocks
  readonly wheel: TimerWheel
}

export class Drain {
  readonly #deps: DrainDeps
  #count = 0
  #closed = false
  #whenIdle: (() => void) | null = null

  constructor(deps: DrainDeps) {
    this.#deps = deps
  }

  get closed(): boolean {
    return this.#closed
  }

  /** Accepts new work again, after an aborted handover. */
  reopen(): void {
    this.#closed = false
  }

  enter(): void {
    this.#count++
  }
  leave(): void {
    if (--this.#count === 0) this.#whenIdle?.()
  }

  /** Stops accepting work. Resolves with true once none is in flight, or false if the limit or a signal comes first. */
  close(limitMs: number, signals: readonly (AbortSignal | undefined)[]): Promise<boolean> {
    this.#closed = true
    if (this.#count === 0) return Promise.resolve(true)
    return new Promise((resolve) => {
      const { clocks, wheel } = this.#deps
      const stops: (() => void)[] = []
      const done = () => {
        this.#whenIdle = null
        wheel.clear(limit)
        for (const stop of stops) stop()
        resolve(this.#count === 0)
      }
      const limit = new Alarm(done)
      wheel.set(limit, clocks.monotonicMs() + limitMs)
      this.#whenIdle = done
      for (const signal of signals) {
        if (signal?.aborted) return done()
        stops.push(onAbort(signal, done))
      }
    })
  }
}
