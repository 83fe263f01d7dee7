/**
 * A worker thread that runs one seed at a time. Tests use it even without parallelism, because the test runner tracks
 * every promise on its own thread, which makes simulations a third slower.
 */
import { Worker } from 'node:worker_threads'
import type { RunOptions } from './seeds.js'
import type { Run } from './simulation.js'

/** Simulations create much short-lived garbage, so a large young generation saves GC time. */
const RESOURCES = { maxYoungGenerationSizeMb: 64 }
/** Setting execArgv keeps the test runner's preloads out of the thread. */
const OPTIONS = { resourceLimits: RESOURCES, execArgv: ['--enable-source-maps'] }

/** A message to the thread, which responds with a `Run`. */
export interface SeedRequest {
  readonly seed: number
  readonly options: RunOptions
}

export class SimulationWorker {
  readonly #worker = new Worker(new URL('./worker.js', import.meta.url), OPTIONS)
  #settle: { resolve: (outcome: Run | null) => void; reject: (error: Error) => void } | null = null
  #ended: Promise<unknown> | null = null

  constructor() {
    this.#worker.on('message', (outcome: Run) => this.#settle?.resolve(outcome))
    this.#worker.on('error', (error) => this.#settle?.reject(error as Error))
  }

  /** Runs a seed; calls must not overlap. Resolves with null if the worker is ended, and rejects if it crashes. */
  run(seed: number, options: RunOptions): Promise<Run | null> {
    return new Promise((resolve, reject) => {
      this.#settle = { resolve, reject }
      if (this.#ended !== null) resolve(null)
      else this.#worker.postMessage({ seed, options } satisfies SeedRequest)
    })
  }

  /** Safe to call twice. */
  async end(): Promise<void> {
    this.#ended ??= this.#worker.terminate()
    this.#settle?.resolve(null)
    await this.#ended
  }
}
