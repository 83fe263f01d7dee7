/**
 * What a process does again and again. For one at rest waking up costs more than what it wakes up for: so what may wait a little is done
 * together with whatever comes next, and one timer serves all. Nothing is done early, and nothing much later than it is due.
 */

/** Of a period, so much may pass beyond it where nothing else is said. */
const LATE_SHARE = 0.25
/** Timers of the system count whole milliseconds: one that fires may be this much early by the clock. */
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
  readonly #parts: CoalescedTimersDeps
  readonly #rounds = new Set<Round>()
  #disarm: () => void = () => {}
  /** The first of them is due. */
  #dueMs = Number.POSITIVE_INFINITY

  constructor(parts: CoalescedTimersDeps) {
    this.#parts = parts
  }

  /** As the port's. */
  every(periodMs: number, task: () => void, lateMs = periodMs * LATE_SHARE): () => void {
    const round = { periodMs, lateMs, task, dueMs: this.#parts.nowMs() + periodMs }
    this.#rounds.add(round)
    this.#arm()
    return () => {
      if (this.#rounds.delete(round) && this.#rounds.size === 0) this.#arm()
    }
  }

  /** The process is awake, for whatever reason: what is due is done. */
  look(): void {
    if (this.#parts.nowMs() + ROUNDED_MS >= this.#dueMs) this.#run()
  }

  readonly #run = (): void => {
    const nowMs = this.#parts.nowMs()
    try {
      for (const round of this.#rounds) {
        if (round.dueMs > nowMs + ROUNDED_MS) continue
        round.dueMs = nowMs + round.periodMs
        round.task()
      }
    } finally {
      this.#arm()
    }
  }

  /** For when the first of them can wait no longer. */
  #arm(): void {
    this.#disarm()
    this.#dueMs = Number.POSITIVE_INFINITY
    let wakeMs = Number.POSITIVE_INFINITY
    for (const { dueMs, lateMs } of this.#rounds) {
      this.#dueMs = Math.min(this.#dueMs, dueMs)
      wakeMs = Math.min(wakeMs, dueMs + lateMs)
    }
    const { nowMs, after } = this.#parts
    this.#disarm = this.#rounds.size === 0 ? () => {} : after(Math.max(0, wakeMs - nowMs()), this.#run)
  }
}
