/** Simulated machine with its own clocks, for testing drift, wall-clock jumps, suspension and stalls. */
import type { Clock } from '@leasehold/server/ports'
import type { Clocks, Timer } from '../time/clocks.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import type { TestTime } from './time.js'

/** Rate and initial values of a simulated machine's clocks. */
export interface MachineOptions {
  /**
   * Clock rate relative to simulated time: 1.005 runs 0.5% fast.
   * @defaultValue 1
   */
  readonly rate?: number | undefined
  /**
   * The monotonic clock at simulated time 0.
   * @defaultValue 1000
   */
  readonly monotonicMs?: number | undefined
  /**
   * The wall clock at simulated time 0, in milliseconds since the Unix epoch.
   * @defaultValue 2026-01-01T00:00:00Z
   */
  readonly wallMs?: number | undefined
  /**
   * The system uptime at simulated time 0.
   * @defaultValue 5120
   */
  readonly uptimeMs?: number | undefined
}

export const MACHINE_OPTIONS: KnownOptions<MachineOptions> = {
  rate: true,
  monotonicMs: true,
  wallMs: true,
  uptimeMs: true,
}

/**
 * A simulated machine: its clocks, and the tasks scheduled on them.
 *
 * @example
 * ```ts
 * const machine = cluster.machine({ rate: 1.005 })
 * const client = cluster.client({ machine })
 * machine.sleep(30_000)
 * await cluster.advance(30_000)
 * ```
 */
export class TestMachine implements Clock {
  readonly #time: TestTime
  readonly #rate: number
  readonly #monotonicMs: number
  readonly #uptimeMs: number
  #wallMs: number
  /** Total simulated time spent in all sleeps before the most recent one. */
  #sleptMs = 0
  #sleepFromMs = 0
  #wakeMs = 0
  #stalledMs = 0
  #dead = false
  /** Tasks that became due during a sleep or stall. Timers run first afterward, as in Node. */
  readonly #held = { timers: [] as (() => void)[], others: [] as (() => void)[] }

  constructor(time: TestTime, options: MachineOptions = {}) {
    checkOptionNames('TestMachine', options, MACHINE_OPTIONS)
    this.#time = time
    this.#rate = options.rate ?? 1
    this.#monotonicMs = options.monotonicMs ?? 1_000
    this.#wallMs = options.wallMs ?? Date.UTC(2026, 0, 1)
    this.#uptimeMs = options.uptimeMs ?? 5_120
  }

  /** The monotonic clock. It stops while the machine sleeps. */
  monotonicMs(): number {
    const { nowMs } = this.#time
    const sleepingMs = nowMs < this.#wakeMs ? nowMs - this.#sleepFromMs : this.#wakeMs - this.#sleepFromMs
    return this.#monotonicMs + (nowMs - this.#sleptMs - sleepingMs) * this.#rate
  }
  /** The wall clock, in milliseconds since the Unix epoch. */
  wallMs(): number {
    return Math.floor(this.#wallMs + this.#time.nowMs * this.#rate)
  }
  /** System uptime. As on Linux, it includes sleep and has a resolution of 10 ms. */
  uptimeMs(): number {
    return Math.floor((this.#uptimeMs + this.#time.nowMs * this.#rate) / 10) * 10
  }

  /** Runs `task` after `delayMs` on this machine's monotonic clock. Returns a function that cancels it. */
  after(delayMs: number, task: () => void): () => void {
    const dueMs = this.monotonicMs() + Math.max(0, delayMs)
    let cancel = () => {}
    let canceled = false
    const arm = () => {
      const leftMs = dueMs - this.monotonicMs()
      cancel = this.#time.after(Math.max(leftMs / this.#rate, 0), () => {
        // Re-arm if a sleep paused the monotonic clock. The tolerance absorbs rounding errors.
        if (dueMs - this.monotonicMs() > 1e-6) arm()
        else this.#run(() => canceled || task(), this.#held.timers)
      })
    }
    arm()
    return () => {
      canceled = true
      cancel()
    }
  }

  /** Runs `task` every `periodMs`. Returns a function that cancels it. */
  every(periodMs: number, task: () => void): () => void {
    let cancel = () => {}
    const schedule = () => {
      cancel = this.after(periodMs, () => {
        schedule()
        task()
      })
    }
    schedule()
    return () => cancel()
  }

  /** Same as {@link TestMachine.soon}. */
  next(task: () => void): void {
    this.soon(task)
  }

  /** Runs `task` on the next iteration of the event loop, without any need to advance simulated time. */
  soon(task: () => void): void {
    this.#time.soon(() => this.run(task))
  }

  /** Runs `task` now, or after the current sleep or stall. A killed machine drops it. */
  run(task: () => void): void {
    this.#run(task, this.#held.others)
  }

  #run(task: () => void, queue: (() => void)[]): void {
    if (this.#dead) return
    const { blockedMs } = this
    const { timers, others } = this.#held
    const first = timers.length + others.length === 0
    if (blockedMs <= 0 && first) {
      task()
      return
    }
    queue.push(task)
    if (first) this.#time.after(blockedMs, () => this.#resume())
  }

  #resume(): void {
    for (const queue of [this.#held.timers, this.#held.others]) {
      for (const task of queue.splice(0)) this.#time.soon(() => this.#run(task, queue))
    }
  }

  /** Steps the wall clock by `ms`, which may be negative. */
  shiftWall(ms: number): void {
    this.#wallMs += ms
  }

  /**
   * Suspends the machine for `ms` of simulated time. No task runs, and the monotonic clock stops.
   * @throws If the machine is already asleep.
   */
  sleep(ms: number): void {
    const { nowMs } = this.#time
    if (nowMs < this.#wakeMs) throw new Error('the machine is already asleep')
    this.#sleptMs += this.#wakeMs - this.#sleepFromMs
    this.#sleepFromMs = nowMs
    this.#wakeMs = nowMs + ms
  }

  /** Blocks all tasks for `ms` of simulated time while the clocks keep running, as in a GC pause or CPU starvation. */
  stall(ms: number): void {
    this.#stalledMs = Math.max(this.#stalledMs, this.#time.nowMs + ms)
  }

  /** The simulated time until the current sleep or stall ends, or 0. */
  get blockedMs(): number {
    return Math.max(0, Math.max(this.#wakeMs, this.#stalledMs) - this.#time.nowMs)
  }

  /** Whether `kill()` has been called. */
  get killed(): boolean {
    return this.#dead
  }

  /** Powers the machine off. Its scheduled tasks never run. */
  kill(): void {
    this.#dead = true
  }

  /** Returns this machine's clocks in the form that a client takes. */
  clocks(): Clocks {
    return {
      monotonicMs: () => this.monotonicMs(),
      wallMs: () => this.wallMs(),
      uptimeMs: () => this.uptimeMs(),
      next: (task) => this.next(task),
      soon: (task) => this.soon(task),
      after: (delayMs, task): Timer => ({ cancel: this.after(delayMs, task), hold: () => {} }),
    }
  }
}
