/**
 * Calls that were not even sent. They fail together in the next turn of the loop: callers who ask again at once would otherwise keep the process from
 * its connections, and from the answers that end the trouble.
 */

import type { LeaseholdError } from '../errors.js'
import type { Clocks } from '../time/clocks.js'
import type { Call } from './call.js'

export class LocalRejections {
  readonly #clocks: Clocks
  #waiting: { readonly call: Call; readonly error: LeaseholdError }[] = []

  constructor(clocks: Clocks) {
    this.#clocks = clocks
  }

  add(call: Call, error: LeaseholdError): void {
    // A closed client has no connection, and its clocks may stand still.
    if (error.code === 'CLOSED') queueMicrotask(() => call.failed(error))
    else if (this.#waiting.push({ call, error }) === 1) this.#clocks.soon(this.#fail)
  }

  readonly #fail = (): void => {
    const waiting = this.#waiting
    this.#waiting = []
    for (const { call, error } of waiting) call.failed(error)
  }
}
