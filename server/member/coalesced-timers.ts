/**
 * Runs all periodic tasks of a process from one timer. For an idle process a wakeup costs more than the work, so a task
 * that is due may wait, within its slack, to share the next wakeup. No task runs early.
 */

/** The default slack, as a fraction of the period. */
const LATE_SHARE = 0.25
/** System timers have millisecond resolution, so they can fire this much early. */
const ROUNDED_MS = 1

interface Round {
  readonly periodMs: number
  readonly lateMs: number
  readonly task: () => void
  dueMs: number
}

export interface CoalescedTimersDeps {
  readonly nowMs: () => number
  readonly after: (delayMs: number, task: () => void) => () => void
}

export class CoalescedTimers {
  readonly #deps: CoalescedTimersDeps
  readonly #tasks = new Set<Round>()
  #cancelTimer: () => void = () => {}
  /** When the earliest task is due. */
  #dueMs = Number.POSITIVE_INFINITY

  constructor(parts: CoalescedTimersDeps) {
    this.#deps = parts
  }

  /** Implements `Clock.every`. */
  every(periodMs: number, task: () => void, lateMs = periodMs * LATE_SHARE): () => void {
    const round = { periodMs, lateMs, task, dueMs: this.#deps.nowMs() + periodMs }
    this.#tasks.add(round)
    this.#arm()
    return () => {
      if (this.#tasks.delete(round) && this.#tasks.size === 0) this.#arm()
    }
  }

  /** Runs the tasks that are due. Call it when the process is awake anyway. */
  look(): void {
    if (this.#deps.nowMs() + ROUNDED_MS >= this.#dueMs) this.#run()
  }

  readonly #run = (): void => {
    const nowMs = this.#deps.nowMs()
    try {
      for (const round of this.#tasks) {
        if (round.dueMs > nowMs + ROUNDED_MS) continue
        round.dueMs = nowMs + round.periodMs
        round.task()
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
    for (const { dueMs, lateMs } of this.#tasks) {
      this.#dueMs = Math.min(this.#dueMs, dueMs)
      wakeMs = Math.min(wakeMs, dueMs + lateMs)
    }
    const { nowMs, after } = this.#deps
    this.#cancelTimer = this.#tasks.size === 0 ? () => {} : after(Math.max(0, wakeMs - nowMs()), this.#run)
  }
}
