/** Time as rooms get it. Production wires real clocks in; the simulated world wires its own. */
export interface Clock {
  /** Milliseconds with fractions; never goes back; may stand still while the machine sleeps. */
  monotonicMs(): number
  /** Milliseconds since 1970; may jump. For people only. */
  wallMs(): number
  /** For how long the event loop has had nothing to do, in all. Left out in worlds where work takes no time. */
  idleMs?(): number
  /** Calls `task` once after at least `delayMs`, unless the returned function is called first. Does not keep a process alive. */
  after(delayMs: number, task: () => void): () => void
  /**
   * Calls `task` about every `periodMs`, until the returned function is called: never sooner, and up to `lateMs` later, where it waits for
   * something else that wakes the process. Left out: a quarter of the period. Does not keep a process alive.
   */
  every(periodMs: number, task: () => void, lateMs?: number): () => void
  /** Calls `task` once what runs now has come to its end, before anything else that has arrived is looked at. */
  next(task: () => void): void
  /** Calls `task` once this turn of the loop has handled what had already arrived. */
  soon(task: () => void): void
}
