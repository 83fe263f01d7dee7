/**
 * One incarnation of a member's process. All its callbacks go through here: they are deferred while it is paused and
 * dropped once it has exited. Code that keeps running in the step of a crash has no side effects.
 */
import type { Scheduler } from './scheduler.js'

export class Process {
  readonly #scheduler: Scheduler
  readonly #crash: () => void
  /** Number of times it resumed from a pause. */
  resumeCount = 0
  #alive = true
  /** Steps deferred by a pause, in order. Null while running. */
  #deferred: (() => void)[] | null = null
  /** Side effects left until a scheduled crash. */
  #effectsLeft = Number.POSITIVE_INFINITY

  /** `crash` must end this process and clean up after it. */
  constructor(scheduler: Scheduler, crash: () => void) {
    this.#scheduler = scheduler
    this.#crash = crash
  }

  get alive(): boolean {
    return this.#alive
  }
  get paused(): boolean {
    return this.#deferred !== null
  }

  /** Schedules a task at a true time, or on resume if paused then. Returns a cancel function. */
  at(timeMs: number, task: () => void): () => void {
    let active = true
    const step = (): void => {
      if (!this.#alive || !active) return
      if (this.#deferred === null) task()
      else this.#deferred.push(step)
    }
    const scheduled = this.#scheduler.at(timeMs, step)
    return () => {
      active = false
      scheduled.task = null
    }
  }

  after(delayMs: number, task: () => void): () => void {
    return this.at(this.#scheduler.nowMs + delayMs, task)
  }

  pause(): void {
    if (this.#alive) this.#deferred ??= []
  }

  /** Runs the deferred tasks, each in its own step. */
  resume(): void {
    const deferred = this.#deferred
    if (deferred === null) return
    this.#deferred = null
    this.resumeCount++
    for (const step of deferred) this.#scheduler.at(this.#scheduler.nowMs, step)
  }

  /** Schedules a crash at the nth side effect from now (a write, a message or setting a timer). */
  crashAfter(effects: number): void {
    this.#effectsLeft = effects
  }

  /** Call before each side effect, and skip the effect on false: the process is dead or has just crashed. */
  effect(): boolean {
    if (!this.#alive) return false
    this.#effectsLeft--
    if (this.#effectsLeft > 0) return true
    this.#crash()
    return false
  }

  end(): void {
    this.#alive = false
    this.#deferred = null
  }
}
