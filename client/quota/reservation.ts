/** Tokens for work whose cost is known only afterwards: so many are taken before it, and what it came to is settled then. Settled once, however often it is said. */

import { checkInteger, LIMITS, TAKE } from '@leasehold/protocol'
import { checked, invalidArgument } from '../errors.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import type { WaitOptions } from '../types.js'
import type { KnownOptions } from '../util/unknown-options.js'
import { adjustKey, newAdjustmentId, sendTake } from './key-requests.js'
import { exceededError } from './results.js'
import type { KeyInfo, ReserveOptions } from './types.js'

const OPTIONS: KnownOptions<ReserveOptions> = { ...WAIT_OPTIONS, key: true, plan: true }

export class Reservation {
  readonly quota: string
  readonly key: string
  /** That were taken: none where the quota let the work pass without any (`shadow`, `whenUnavailable: 'allow'`). */
  readonly tokens: number
  readonly #deps: RpcDeps
  readonly #adjustmentId: string

  /** See Quota.reserve. */
  constructor(deps: RpcDeps, quota: string, key: string, tokens: number) {
    this.#deps = deps
    this.#adjustmentId = newAdjustmentId(deps)
    this.quota = quota
    this.key = key
    this.tokens = tokens
  }

  /**
   * What the work has cost. Tokens that it did not need are there again; those that it needed beyond count, too, also where that leaves the key below
   * nothing. After an error it can be called again: it counts once.
   */
  async settle(actual: number, options: WaitOptions = {}): Promise<KeyInfo> {
    const callOptions = parseCallOptions(this.#deps, 'settle', options)
    checked(() => checkInteger(actual, 'actual', 0, LIMITS.quotaTokensMax))
    return adjustKey(this.#deps, this.quota, this.key, actual - this.tokens, this.#adjustmentId, callOptions)
  }
}

export async function reserve(
  deps: RpcDeps,
  quota: string,
  tokens: number,
  options: ReserveOptions,
): Promise<Reservation> {
  // Whoever writes no types may leave it out.
  const { key, plan } = options ?? {}
  if (typeof key !== 'string') throw invalidArgument(`say whose tokens of ${quota}: reserve(${tokens}, { key })`)
  const callOptions = parseCallOptions(deps, 'reserve', options, OPTIONS)
  const admission = await sendTake(deps, TAKE.all, [{ quota, key, cost: tokens, plan }], callOptions)
  if (!admission.admitted) throw exceededError(quota, admission.retryAfterMs)
  const { how, taken } = admission
  return new Reservation(deps, quota, key, how === 'key' || how === 'exact' ? taken : 0)
}
