/**
 * Scans a LevelDB range in a worker thread. An incomplete scan must never look complete, and the worker must never be
 * leaked, because it keeps the LevelDB open.
 */
import { on } from 'node:events'
import { Worker } from 'node:worker_threads'
import type { PackedRows } from '../ports/index.js'
import { errorOf, type Reading, type Wish, type Word } from './scan-messages.js'

export class WorkerScan {
  readonly #worker: Worker
  readonly #messages: AsyncIterable<[Word]>
  readonly #exited: Promise<unknown>

  constructor(reading: Reading) {
    // Do not inherit this process's flags, such as a profiler or a loader.
    this.#worker = new Worker(new URL('./scan-worker.js', import.meta.url), { workerData: reading, execArgv: [] })
    this.#messages = on(this.#worker, 'message', { close: ['exit'] }) as AsyncIterable<[Word]>
    this.#exited = new Promise((resolve) => this.#worker.once('exit', resolve))
    // `rows` reports a worker error. This listener keeps it from crashing the process when no one is reading.
    this.#worker.on('error', () => {})
  }

  /** Yields the rows in key order. Call it only once. */
  async *rows(): AsyncGenerator<PackedRows> {
    for await (const [word] of this.#messages) {
      if ('failure' in word) throw errorOf(word.failure)
      if ('end' in word) return
      yield word.rows
      this.#send('more')
    }
    throw new Error('the scan worker exited before the end of the range')
  }

  /** Resolves when the worker has exited. Idempotent. A scan in progress fails. */
  async close(): Promise<void> {
    this.#send('stop')
    await this.#exited
  }

  #send(wish: Wish): void {
    this.#worker.postMessage(wish)
  }
}
