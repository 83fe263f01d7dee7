/** Records the first invariant violation of a simulation. The run ends there, since later events are meaningless. */
import type { Scheduler } from '../env/scheduler.js'
import type { Trace } from '../env/trace.js'

export interface Breach {
  readonly step: number
  readonly atMs: number
  readonly what: string
}

export class Claims {
  breach: Breach | null = null
  readonly #scheduler: Scheduler
  readonly #trace: Trace

  constructor(scheduler: Scheduler, trace: Trace) {
    this.#scheduler = scheduler
    this.#trace = trace
  }

  /** Never throws, because it is called from inside production code that would handle the error as its own. */
  hold(holds: boolean, what: string | (() => string)): void {
    if (!holds) this.broken(typeof what === 'string' ? what : what())
  }

  broken(what: string): void {
    if (this.breach !== null) return
    this.breach = { step: this.#scheduler.steps, atMs: this.#scheduler.nowMs, what }
    this.#trace.note(this.#scheduler.nowMs, 'BROKEN', what)
  }
}
