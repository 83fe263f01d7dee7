/** Keeps a test framework's fake timers in step with simulated time. */
import type { TestTime } from './time.js'

/** How far the fake timers may lag behind simulated time. */
const STEP_MS = 10

export class FakeTimerDriver {
  readonly #time: TestTime
  readonly #advanceTimers: (ms: number) => unknown
  #advancedMs: number
  #cancel: () => void

  constructor(time: TestTime, advanceTimers: (ms: number) => unknown) {
    this.#time = time
    this.#advanceTimers = advanceTimers
    this.#advancedMs = time.nowMs
    this.#cancel = time.after(STEP_MS, this.#step)
  }

  /** Advances the fake timers to the current simulated time, and runs what follows from those that fire. */
  async settle(): Promise<void> {
    this.#catchUp()
    await this.#time.settle()
  }

  stop(): void {
    this.#cancel()
  }

  #catchUp(): void {
    const ms = Math.floor(this.#time.nowMs - this.#advancedMs)
    if (ms <= 0) return
    this.#advancedMs += ms
    const result = this.#advanceTimers(ms) as Partial<PromiseLike<unknown>> | null | undefined
    if (typeof result?.then === 'function')
      throw new TypeError('advanceTimers returned a promise: use a synchronous function, such as advanceTimersByTime')
  }

  readonly #step = (): void => {
    this.#cancel = this.#time.after(STEP_MS, this.#step)
    this.#catchUp()
  }
}
