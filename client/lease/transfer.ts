/**
 * The requests with which one handle tries to transfer its grant.
 *
 * Invariant: the holder gets the grant back only if every attempt of every request was refused. The cluster does not
 * deduplicate transfers, so an attempt without a reply can still succeed after a later one has found no waiter.
 */

import { ERRORS, LEASE_OPS } from '@leasehold/protocol/core'
import { type LeaseholdError, LeaseLostError } from '../errors.js'
import { grantError, type RequestDeps, type RequestOptions, sendRequest } from '../rpc/request.js'
import type { Grant } from './grant.js'

/** No acquire was waiting under the recipient's name. */
export interface Refusal<Handle> {
  readonly detail: string
  /** Null if another attempt has ended the grant, or still may. */
  readonly kept: Handle | null
}

export class Transfer<Handle> {
  readonly #deps: RequestDeps
  readonly #grant: Grant
  readonly #keep: () => Handle
  #inFlight = 0
  #inDoubt = false
  #kept: Handle | null = null
  /** The refused requests, which wait for the outcome of the others. */
  readonly #refused: (() => void)[] = []

  /** `keep` is called at most once, and returns the holder's new handle. */
  constructor(deps: RequestDeps, grant: Grant, keep: () => Handle) {
    this.#deps = deps
    this.#grant = grant
    this.#keep = keep
  }

  /** Whether it accepts further requests, because the grant has neither ended nor been given back. */
  get isOpen(): boolean {
    return this.#kept === null && !this.#grant.endedOnCluster
  }

  /** Resolves with null if the grant was transferred. */
  send(to: string, options: RequestOptions): Promise<Refusal<Handle> | null> {
    const grant = this.#grant
    const { name, token } = grant.info
    this.#inFlight++
    return new Promise((resolve, reject) => {
      sendRequest(this.#deps, options, {
        operation: LEASE_OPS.transfer,
        args: { name, token, to },
        ok: () => {
          grant.endedOnCluster = true
          resolve(null)
          this.#requestEnded(false)
        },
        error: (code, fields, hasUnansweredAttempts) => {
          const error = grantError(name, code, fields)
          if (error instanceof LeaseLostError) {
            grant.endedOnCluster = true
            if (error.reason === 'revoked') grant.markFoundRevoked()
          }
          if (code !== ERRORS.NO_SUCH_WAITER.wire) reject(error)
          else this.#refused.push(() => resolve({ detail: error.message, kept: this.#kept }))
          this.#requestEnded(hasUnansweredAttempts)
        },
      }).catch((error: LeaseholdError) => {
        reject(error)
        this.#requestEnded(error.executed !== 'no')
      })
    })
  }

  #requestEnded(inDoubt: boolean): void {
    this.#inDoubt ||= inDoubt
    if (--this.#inFlight > 0 || this.#refused.length === 0) return
    if (this.isOpen && !this.#inDoubt) this.#kept = this.#keep()
    for (const resolve of this.#refused.splice(0)) resolve()
  }
}
