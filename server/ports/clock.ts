/** Clocks and timers. Production uses the system's; the simulator injects its own. */
export interface Clock {
  /** Monotonic time in fractional milliseconds. It may stop while the machine is suspended. */
  monotonicMs(): number
  /** Unix time in milliseconds. It may jump, so use it only for display. */
  wallMs(): number
  /** Total idle time of the event loop. Absent in simulations where work takes no time. */
  idleMs?(): number
  /** Runs `task` once, after at least `delayMs`. Returns a cancel function. Does not keep the process alive. */
  after(delayMs: number, task: () => void): () => void
  /**
   * Runs `task` about every `periodMs`: never early, and up to `lateMs` late (default: a quarter of the period) so that
   * it can share a wakeup with other work. Returns a cancel function. Does not keep the process alive.
   */
  every(periodMs: number, task: () => void, lateMs?: number): () => void
  /** Runs `task` right after the current callback, before any pending I/O is handled. */
  next(task: () => void): void
  /** Runs `task` after this event-loop iteration has handled its pending I/O. */
  soon(task: () => void): void
}
