/**
 * One generation of a grant, as a `Lease` or a `PoolWorker` sees it: whether it may be used, and the signal of its end.
 * Invariant: an ended handle never becomes live again, whatever reply arrives late.
 */

import type { LossReason } from '@leasehold/protocol/core'
import type { LeaseLostError } from '../errors.js'
import { type Context, contextOfShared, NO_CONTEXT } from '../util/context.js'
import { type GrantState, lossReasonOf } from './grant-state.js'

/** What a handle needs from its grant. */
export interface HandleOwner {
  readonly state: GrantState
  remainingMs(): number
  watch(): void
  errorFor(reason: LossReason): LeaseLostError
}

export class Handle {
  readonly generation: number
  readonly #grant: HandleOwner
  /** The reason that it keeps once the grant has a newer handle. */
  #endedAs: LossReason | null = null
  /** Created lazily, because most handles end in a release and never need it. */
  #error: LeaseLostError | null = null
  #controller: AbortController | null = null
  #listeners: Set<() => void> | null = null
  /** The async context in which the signal aborts. Null until the application has the signal. */
  #context: Context | null = null

  constructor(grant: HandleOwner, generation: number) {
    this.#grant = grant
    this.generation = generation
  }

  /** Why it ended, or null. Does not check the clock. */
  get lossReason(): LossReason | null {
    const { state } = this.#grant
    return state.generation === this.generation || state.handle === 'revoked' ? lossReasonOf(state) : this.#endedAs
  }

  /** The error for its end, the same object for the same reason, or null if it has not ended. */
  get lost(): LeaseLostError | null {
    const reason = this.lossReason
    if (reason !== null && this.#error?.reason !== reason) this.#error = this.#grant.errorFor(reason)
    return this.#error
  }

  /** The validity left, in whole milliseconds, or 0 once it has ended. */
  remainingMs(): number {
    const { handle, generation } = this.#grant.state
    return handle === 'live' && generation === this.generation ? this.#grant.remainingMs() : 0
  }

  /** Aborts when the handle ends, at the local expiry at the latest. The reason is the LeaseLostError. */
  lossSignal(): AbortSignal {
    if (this.#controller === null) {
      const isLive = this.#watch()
      // A listener of an expiry that this check noticed may have asked for the signal too.
      this.#controller ??= new AbortController()
      // As the signal's first listener, so that whoever sees one of the two notifications finds that the other has begun.
      if (isLive) this.#controller.signal.addEventListener('abort', () => this.#callListeners())
      else this.#controller.abort(this.lost)
    }
    return this.#controller.signal
  }

  /** `lossSignal` for the application, which adds listeners of its own. */
  sharedLossSignal(): AbortSignal {
    this.#context = contextOfShared(this.#context)
    return this.lossSignal()
  }

  /**
   * Like a listener of `lossSignal`, but a release after `removeListener` creates no error and dispatches no event.
   * Returns false, and never calls it, if the handle has ended.
   */
  addListener(listener: () => void): boolean {
    if (!this.#watch()) return false
    this.#listeners ??= new Set()
    this.#listeners.add(listener)
    return true
  }

  removeListener(listener: () => void): void {
    this.#listeners?.delete(listener)
  }

  /** Aborts the signal and calls the listeners. The grant calls it once, when the handle has ended. */
  notify(): void {
    this.#endedAs = this.lossReason
    if (this.#controller !== null)
      (this.#context ?? NO_CONTEXT).runInAsyncScope(() => this.#controller!.abort(this.lost))
    // Even if there is a signal: one that was created after the end calls no listeners.
    this.#callListeners()
  }

  /** Returns false if the handle has ended. */
  #watch(): boolean {
    if (this.remainingMs() === 0) return false
    this.#grant.watch()
    return true
  }

  #callListeners(): void {
    if (this.#listeners === null) return
    for (const listener of this.#listeners) {
      this.#listeners.delete(listener)
      listener()
    }
  }
}
