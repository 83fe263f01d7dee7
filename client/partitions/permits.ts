/** Bounds a worker's running calls, for the `concurrency` option. Tenures get a permit in the order in which they ask. */

import { onAbort } from '../util/abort.js'

export class Permits {
  readonly #max: number
  readonly #holders = new Set<object>()
  readonly #waiting = new Map<object, () => void>()

  constructor(max: number) {
    this.#max = max
  }

  /** Resolves once `holder` has a permit, or without one if the signal aborts first. */
  async take(holder: object, signal?: AbortSignal): Promise<void> {
    if (signal?.aborted) return
    let stop = (): void => {}
    await new Promise<void>((resolve) => {
      stop = onAbort(signal, () => {
        this.#waiting.delete(holder)
        resolve()
      })
      this.#waiting.set(holder, resolve)
      this.#serve()
    })
    stop()
  }

  /** Does nothing if `holder` has no permit. */
  release(holder: object): void {
    this.#holders.delete(holder)
    this.#serve()
  }

  #serve(): void {
    for (const [holder, resolve] of this.#waiting) {
      if (this.#holders.size >= this.#max) return
      this.#waiting.delete(holder)
      this.#holders.add(holder)
      resolve()
    }
  }
}
