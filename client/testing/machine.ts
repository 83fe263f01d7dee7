/**
 * The clocks of one machine in a world whose time a test moves: they run at a rate of their own, somebody may set the wall
 * clock, and the machine may sleep, while the monotonic clock stands still and nothing of it runs.
 */
import type { Clock } from '@leasehold/server/ports'
import type { Clocks, Timer } from '../time/clocks.js'
import type { TestTime } from './time.js'

export interface MachineOptions {
  /** How fast its clocks run: 1.005 is half a percent fast. */
  readonly rate?: number | undefined
  readonly monotonicMs?: number | undefined
  readonly wallMs?: number | undefined
  readonly uptimeMs?: number | undefined
}

export class TestMachine implements Clock {
  readonly #time: TestTime
  readonly #rate: number
  readonly #monotonicMs: number
  readonly #uptimeMs: number
  #wallMs: number
  /** True time slept, without a sleep that is still going on. */
  #sleptMs = 0
  #sleepFromMs = 0
  #wakeMs = 0
  #stalledMs = 0
  #dead = false
  /** Became due during a sleep or a stall. Timers run first afterwards, as they do in Node. */
  readonly #held = { timers: [] as (() => void)[], others: [] as (() => void)[] }

  constructor(time: TestTime, options: MachineOptions = {}) {
    this.#time = time
    this.#rate = options.rate ?? 1
    this.#monotonicMs = options.monotonicMs ?? 1_000
    this.#wallMs = options.wallMs ?? Date.UTC(2026, 0, 1)
    this.#uptimeMs = options.uptimeMs ?? 5_120
  }

  monotonicMs(): number {
    const { nowMs } = this.#time
    const sleepingMs = nowMs < this.#wakeMs ? nowMs - this.#sleepFromMs : this.#wakeMs - this.#sleepFromMs
    return this.#monotonicMs + (nowMs - this.#sleptMs - sleepingMs) * this.#rate
  }
  wallMs(): number {
    return Math.floor(this.#wallMs + this.#time.nowMs * this.#rate)
  }
  /** Counts sleep, in hundredths of a second, as Linux does. */
  uptimeMs(): number {
    return Math.floor((this.#uptimeMs + this.#time.nowMs * this.#rate) / 10) * 10
  }

  after(delayMs: number, task: () => void): () => void {
    const dueMs = this.monotonicMs() + Math.max(0, delayMs)
    let cancel = () => {}
    let canceled = false
    const arm = () => {
      const leftMs = dueMs - this.monotonicMs()
      cancel = this.#time.after(Math.max(leftMs / this.#rate, 0), () => {
        // A sleep held the monotonic clock up. What is left of rounding counts as due.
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

  every(periodMs: number, task: () => void): () => void {
    let cancel = () => {}
    const again = () => {
      cancel = this.after(periodMs, () => {
        again()
        task()
      })
    }
    again()
    return () => cancel()
  }

  next(task: () => void): void {
    this.soon(task)
  }

  soon(task: () => void): void {
    this.#time.soon(() => this.run(task))
  }

  /** Runs a task of this machine: now, or when it wakes; never when it is dead. */
  run(task: () => void): void {
    this.#run(task, this.#held.others)
  }

  #run(task: () => void, queue: (() => void)[]): void {
    if (this.#dead) return
    const heldUpMs = Math.max(this.#wakeMs, this.#stalledMs) - this.#time.nowMs
    const { timers, others } = this.#held
    const first = timers.length + others.length === 0
    if (heldUpMs <= 0 && first) {
      task()
      return
    }
    queue.push(task)
    if (first) this.#time.after(heldUpMs, () => this.#resume())
  }

  #resume(): void {
    for (const queue of [this.#held.timers, this.#held.others]) {
      for (const task of queue.splice(0)) this.#time.soon(() => this.#run(task, queue))
    }
  }

  /** Somebody sets the wall clock forward, or back. */
  shiftWall(ms: number): void {
    this.#wallMs += ms
  }

  /** From now on, for so long of true time, nothing of this machine runs. */
  sleep(ms: number): void {
    const { nowMs } = this.#time
    if (nowMs < this.#wakeMs) throw new Error('it sleeps already')
    this.#sleptMs += this.#wakeMs - this.#sleepFromMs
    this.#sleepFromMs = nowMs
    this.#wakeMs = nowMs + ms
  }

  /** From now on, for so long of true time, nothing of it runs, and its clocks go on: a long collection, a starved processor. */
  stall(ms: number): void {
    this.#stalledMs = Math.max(this.#stalledMs, this.#time.nowMs + ms)
  }

  /** Power off: nothing that it had planned ever runs. */
  kill(): void {
    this.#dead = true
  }

  /** These clocks as a client takes them. */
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
