/** Bounds a worker's running calls, for the `concurrency` option. Tenures get a permit in the order in which they ask. */

import { onAbort } from '../util/abort.js'

/** A tenure. */
interface Holder {
  readonly hangs: boolean
}

export class Permits {
  readonly #max: number
  readonly #holders = new Set<Holder>()
  readonly #waiting = new Map<Holder, () => void>()

  constructor(max: number) {
    this.#max = max
  }

  /** Resolves once `holder` has a permit, or without one if the signal aborts first. */
  async take(holder: Holder, signal?: AbortSignal): Promise<void> {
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
  release(holder: Holder): void {
    this.#holders.delete(holder)
    this.#serve()
  }

  /** Takes back the permits of calls that have outlasted their lease, since those may never return. */
  releaseHanging(): void {
    for (const holder of [...this.#holders]) if (holder.hangs) this.release(holder)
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
