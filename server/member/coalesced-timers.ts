/**
 * Runs all periodic tasks of a process from one timer. For an idle process a wakeup costs more than the work, so a task
 * that is due may wait, within its slack, to share the next wakeup. No task runs early.
 */

/** The default slack, as a fraction of the period. */
const DEFAULT_SLACK = 0.25
/** System timers have millisecond resolution, so they can fire this much early. */
const TIMER_RESOLUTION_MS = 1

interface PeriodicTask {
  readonly periodMs: number
  readonly slackMs: number
  readonly task: () => void
  dueMs: number
}

export interface CoalescedTimersDeps {
  readonly nowMs: () => number
  readonly after: (delayMs: number, task: () => void) => () => void
}

export class CoalescedTimers {
  readonly #deps: CoalescedTimersDeps
  readonly #tasks = new Set<PeriodicTask>()
  #cancelTimer: () => void = () => {}
  /** When the earliest task is due. */
  #dueMs = Number.POSITIVE_INFINITY

  constructor(deps: CoalescedTimersDeps) {
    this.#deps = deps
  }

  /** Implements `Clock.every`. */
  every(periodMs: number, task: () => void, slackMs = periodMs * DEFAULT_SLACK): () => void {
    const periodic = { periodMs, slackMs, task, dueMs: this.#deps.nowMs() + periodMs }
    this.#tasks.add(periodic)
    this.#arm()
    return () => {
      if (this.#tasks.delete(periodic) && this.#tasks.size === 0) this.#arm()
    }
  }

  /** Runs the tasks that are due. Call it when the process is awake anyway. */
  runDue(): void {
    if (this.#deps.nowMs() + TIMER_RESOLUTION_MS >= this.#dueMs) this.#run()
  }

  readonly #run = (): void => {
    const nowMs = this.#deps.nowMs()
    try {
      for (const periodic of this.#tasks) {
        if (periodic.dueMs > nowMs + TIMER_RESOLUTION_MS) continue
        periodic.dueMs = nowMs + periodic.periodMs
        periodic.task()
      }
    } finally {
      this.#arm()
    }
  }

  /** Sets the timer to the earliest time at which a task's slack runs out. */
  #arm(): void {
    this.#cancelTimer()
    this.#dueMs = Number.POSITIVE_INFINITY
    let wakeMs = Number.POSITIVE_INFINITY
    for (const { dueMs, slackMs } of this.#tasks) {
      this.#dueMs = Math.min(this.#dueMs, dueMs)
      wakeMs = Math.min(wakeMs, dueMs + slackMs)
    }
    const { nowMs, after } = this.#deps
    this.#cancelTimer = this.#tasks.size === 0 ? () => {} : after(Math.max(0, wakeMs - nowMs()), this.#run)
  }
}
