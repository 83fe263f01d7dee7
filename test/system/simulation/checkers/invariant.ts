/** Records the first invariant violation of a simulation. The run ends there, since later events are meaningless. */
import type { Scheduler } from '../env/scheduler.js'
import type { Trace } from '../env/trace.js'

export interface Violation {
  readonly step: number
  readonly atMs: number
  readonly what: string
}

export class Invariants {
  violation: Violation | null = null
  readonly #scheduler: Scheduler
  readonly #trace: Trace

  constructor(scheduler: Scheduler, trace: Trace) {
    this.#scheduler = scheduler
    this.#trace = trace
  }

  /** Never throws, because it is called from inside production code that would handle the error as its own. */
  check(condition: boolean, what: string | (() => string)): void {
    if (!condition) this.fail(typeof what === 'string' ? what : what())
  }

  fail(what: string): void {
    if (this.violation !== null) return
    this.violation = { step: this.#scheduler.steps, atMs: this.#scheduler.nowMs, what }
    this.#trace.note(this.#scheduler.nowMs, 'VIOLATION', what)
  }
}
