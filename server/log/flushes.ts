/** Runs the log's flushes one at a time, and tracks the Raft write in each and the callers that wait for it. */
import type { Clock, Telemetry } from '../ports/index.js'
import type { Store } from '../storage/index.js'
import type { ReplicaEntry } from './log-entry.js'
import type { Write } from './raft/core/index.js'

interface FlushesDeps {
  readonly store: Store
  readonly clock: Clock
  readonly telemetry: Telemetry
}

export class Flushes {
  readonly #deps: FlushesDeps
  readonly #onFlushed: (write: Write<ReplicaEntry> | null) => void
  /** The Raft write in the current flush. Null if there is no flush, or it has no Raft write. */
  #write: Write<ReplicaEntry> | null = null
  #running = false
  #startedMs = 0
  #waiters: (() => void)[] = []

  /** `onFlushed` is called after each flush, before any waiter resumes. */
  constructor(deps: FlushesDeps, onFlushed: (write: Write<ReplicaEntry> | null) => void) {
    this.#deps = deps
    this.#onFlushed = onFlushed
  }

  get busy(): boolean {
    return this.#running || this.#deps.store.flushing
  }

  /** Flushes everything staged in the store, which includes `write`. Must not be called while `busy`. */
  start(write: Write<ReplicaEntry> | null): void {
    this.#write = write
    this.#running = true
    this.#startedMs = this.#deps.clock.monotonicMs()
    this.#deps.store.flush(this.#complete)
  }

  /** Resolves when the current flush completes, or immediately if there is none. */
  async waitForCurrent(): Promise<void> {
    if (this.#running) await new Promise<void>((resolve) => this.#waiters.push(resolve))
  }

  /** Calls `stage`, and resolves once what it staged is durable. Data staged during a flush goes into the next one. */
  async stageAndWait(stage: () => void): Promise<void> {
    await this.waitForCurrent()
    const { busy } = this
    stage()
    await this.waitForCurrent()
    if (busy) await this.waitForCurrent()
  }

  readonly #complete = (): void => {
    const write = this.#write
    const { clock, telemetry } = this.#deps
    const seconds = (clock.monotonicMs() - this.#startedMs) / 1_000
    const commands = countClientCommands(write)
    this.#write = null
    this.#running = false
    // Replies take priority over metrics.
    this.#onFlushed(write)
    telemetry.flush(seconds, commands)
    for (const resolve of this.#waiters.splice(0)) resolve()
  }
}

/** Counts client commands. Call it before the entries are applied, which releases their commands. */
function countClientCommands(write: Write<ReplicaEntry> | null): number {
  let commands = 0
  for (const entry of write?.entries ?? []) if (entry.batch > 0) commands += entry.commands.length
  return commands
}
