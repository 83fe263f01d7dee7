/** The loops of `lead()`, `partitions()` and `serve()` that are running, so that `close({ drain })` can stop and await them. */

import type { Clocks } from '../time/clocks.js'
import { onAbort } from '../util/abort.js'

export interface Loop {
  run(): Promise<void>
  /** Stops it as its signal would, except that `run` then resolves. May be called before `run`. */
  stop(): void
}

export class Shutdown {
  readonly #clocks: Clocks
  readonly #controller = new AbortController()
  readonly #running = new Map<Loop, string>()

  constructor(clocks: Clocks) {
    this.#clocks = clocks
  }

  get hasBegun(): boolean {
    return this.#controller.signal.aborted
  }

  /** The names of the loops that have not ended yet. */
  get running(): string[] {
    return [...this.#running.values()]
  }

  begin(): void {
    this.#controller.abort()
  }

  async run(name: string, loop: Loop): Promise<void> {
    if (this.hasBegun) {
      loop.stop()
      await loop.run()
      // A caller that restarts its loop at once would otherwise starve the event loop, and the shutdown with it.
      return new Promise((resolve) => this.#clocks.soon(resolve))
    }
    const unsubscribe = onAbort(this.#controller.signal, () => loop.stop())
    this.#running.set(loop, name)
    try {
      await loop.run()
    } finally {
      this.#running.delete(loop)
      unsubscribe()
    }
  }
}
