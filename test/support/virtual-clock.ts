/**
 * A manually driven clock. Timers fire in order during `advance` or `run`, and `soon` tasks run only on request. The
 * monotonic and wall clocks move together unless a test sets them separately.
 */
import { setImmediate as turn } from 'node:timers/promises'
import { TestTime } from '@leasehold/client/testing'
import type { Clock } from '@leasehold/server/ports'

interface Timer {
  readonly task: () => void
  readonly everyMs: number
  readonly order: number
  dueMs: number
}

export class VirtualClock implements Clock {
  #monotonicMs: number
  #wallMs: number
  #order = 0
  readonly #timers = new Set<Timer>()
  #soon: (() => void)[] = []

  constructor(start: { monotonicMs?: number; wallMs?: number } = {}) {
    this.#monotonicMs = start.monotonicMs ?? 1_000
    this.#wallMs = start.wallMs ?? Date.UTC(2026, 0, 1)
  }

  monotonicMs(): number {
    return this.#monotonicMs
  }
  wallMs(): number {
    return Math.floor(this.#wallMs)
  }
  after(delayMs: number, task: () => void): () => void {
    return this.#add(delayMs, 0, task)
  }
  every(periodMs: number, task: () => void): () => void {
    if (!(periodMs > 0)) throw new RangeError('the period must be greater than 0 ms')
    return this.#add(periodMs, periodMs, task)
  }
  next(task: () => void): void {
    this.soon(task)
  }
  soon(task: () => void): void {
    this.#soon.push(task)
  }

  /** Number of pending timers. It should be 0 once everything is closed. */
  get timers(): number {
    return this.#timers.size
  }

  /** Sets only the wall clock, as an operator or NTP would. */
  setWall(wallMs: number): void {
    this.#wallMs = wallMs
  }
  /** Sets only the monotonic clock, even backward, to simulate a broken clock. */
  setMonotonic(monotonicMs: number): void {
    this.#monotonicMs = monotonicMs
  }

  /** Simulates a stalled process: both clocks jump ahead, and then each overdue timer fires once. */
  stall(ms: number): void {
    this.#monotonicMs += ms
    this.#wallMs += ms
    this.#fireDue()
  }
  /** Simulates system suspend: the wall clock advances and the monotonic clock does not. */
  sleep(ms: number): void {
    this.#wallMs += ms
  }

  /** Advances time synchronously, running timers and `soon` tasks. */
  advance(ms: number): void {
    const endMs = this.#monotonicMs + ms
    this.runSoon()
    for (let next = this.#next(endMs); next !== undefined; next = this.#next(endMs)) {
      this.#moveTo(next.dueMs)
      this.#fire(next)
      this.runSoon()
    }
    this.#moveTo(endMs)
  }

  /** Like `advance`, but lets promises and in-memory I/O settle after each timer. */
  async run(ms: number): Promise<void> {
    const endMs = this.#monotonicMs + ms
    await this.settle()
    for (let next = this.#next(endMs); next !== undefined; next = this.#next(endMs)) {
      this.#moveTo(next.dueMs)
      this.#fire(next)
      await this.settle()
    }
    this.#moveTo(endMs)
  }

  /** Runs `soon` tasks, including any that they add. */
  runSoon(): void {
    for (let guard = 0; this.#soon.length > 0; guard++) {
      if (guard === 100_000) throw new Error('soon tasks keep scheduling more tasks')
      const tasks = this.#soon
      this.#soon = []
      for (const task of tasks) task()
    }
  }

  /** Runs `soon` tasks and lets promises settle, until three event-loop iterations add no task. */
  async settle(): Promise<void> {
    for (let quiet = 0, guard = 0; quiet < 3; guard++) {
      if (guard === 2_000) throw new Error('the clock did not settle in 2000 iterations')
      quiet = this.#soon.length > 0 ? 0 : quiet + 1
      this.runSoon()
      await turn()
    }
  }

  #add(delayMs: number, everyMs: number, task: () => void): () => void {
    const timer: Timer = {
      task,
      everyMs,
      order: this.#order++,
      dueMs: this.#monotonicMs + Math.max(0, delayMs),
    }
    this.#timers.add(timer)
    return () => this.#timers.delete(timer)
  }

  #next(endMs: number): Timer | undefined {
    let next: Timer | undefined
    for (const timer of this.#timers) {
      if (timer.dueMs > endMs) continue
      if (next === undefined || timer.dueMs < next.dueMs || (timer.dueMs === next.dueMs && timer.order < next.order))
        next = timer
    }
    return next
  }

  #moveTo(ms: number): void {
    if (ms <= this.#monotonicMs) return
    this.#wallMs += ms - this.#monotonicMs
    this.#monotonicMs = ms
  }

  #fire(timer: Timer): void {
    if (timer.everyMs === 0) this.#timers.delete(timer)
    else timer.dueMs = Math.max(timer.dueMs, this.#monotonicMs) + timer.everyMs
    timer.task()
  }

  #fireDue(): void {
    const due = [...this.#timers].filter((timer) => timer.dueMs <= this.#monotonicMs)
    due.sort((a, b) => a.dueMs - b.dueMs || a.order - b.order)
    for (const timer of due) if (this.#timers.has(timer)) this.#fire(timer)
    this.runSoon()
  }
}

/** Runs `TestMachine`s on a `VirtualClock`. */
export class SharedTime extends TestTime {
  readonly #clock: VirtualClock
  constructor(clock: VirtualClock) {
    super()
    this.#clock = clock
  }
  override get nowMs(): number {
    return this.#clock.monotonicMs()
  }
  override after(delayMs: number, run: () => void): () => void {
    return this.#clock.after(delayMs, run)
  }
  override soon(task: () => void): void {
    this.#clock.soon(task)
  }
}
