/**
 * Fails calls that were rejected without being sent, together in the next event-loop iteration. Failing them in a
 * microtask would let callers that retry at once starve the sockets, and with them the replies that end the overload.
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
    // A closed client has no sockets to starve, and a test's clocks may have stopped.
    if (error.code === 'CLOSED') queueMicrotask(() => call.failed(error))
    else if (this.#waiting.push({ call, error }) === 1) this.#clocks.soon(this.#fail)
  }

  readonly #fail = (): void => {
    const waiting = this.#waiting
    this.#waiting = []
    for (const { call, error } of waiting) call.failed(error)
  }
}
