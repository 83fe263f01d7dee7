/** What a simulated month needs from each kind of work. */

export class DatabaseError extends Error {
  override readonly name = 'DatabaseError'
}

/** A fault that lasts until it is mended, and what its alert must show. */
export interface Fault {
  readonly alert: string
  readonly error: string | null
  begin(): void
}

export interface Work {
  readonly name: string
  /** The interval of its schedule, or 0 for work without an end. */
  readonly intervalMs: number
  /** What must raise no alert, besides deploys. Each resolves when its cause is gone. */
  readonly incidents: Readonly<Record<string, () => Promise<void>>>
  readonly faults: Readonly<Record<string, Fault>>
  /** Lets one interval pass, or a few seconds. */
  step(): Promise<void>
  /** Lets about this much time pass uneventfully, most of it skipped. */
  rest(ms: number): Promise<void>
  /** Replaces every process gracefully. That does not mend a fault. */
  deploy(): Promise<void>
  mend(): void
}
