/** Tokens for work whose cost is known only afterwards: so many are taken before it, and what it came to is settled then. Settled once, however often it is said. */

import { checkInteger, LIMITS, TAKE } from '@leasehold/protocol'
import { checked, invalidArgument } from '../errors.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import type { WaitOptions } from '../types.js'
import type { Known } from '../util/unknown-options.js'
import { changeKey, decide, nameOfChange } from './key-requests.js'
import { exceeded } from './results.js'
import type { KeyInfo, ReserveOptions } from './types.js'

const OPTIONS: Known<ReserveOptions> = { ...WAIT_OPTIONS, key: true, plan: true }

export class Reservation {
  readonly quota: string
  readonly key: string
  /** That were taken: none where the quota let the work pass without any (`shadow`, `whenUnavailable: 'allow'`). */
  readonly tokens: number
  readonly #deps: RpcDeps
  readonly #name: string

  /** See Quota.reserve. */
  constructor(deps: RpcDeps, quota: string, key: string, tokens: number) {
    this.#deps = deps
    this.#name = nameOfChange(deps)
    this.quota = quota
    this.key = key
    this.tokens = tokens
  }

  /**
   * What the work has cost. Tokens that it did not need are there again; those that it needed beyond count, too, also where that leaves the key below
   * nothing. After an error it can be called again: it counts once.
   */
  async settle(actual: number, options: WaitOptions = {}): Promise<KeyInfo> {
    const asked = parseCallOptions(this.#deps, 'settle', options)
    checked(() => checkInteger(actual, 'actual', 0, LIMITS.quotaTokensMax))
    return changeKey(this.#deps, this.quota, this.key, actual - this.tokens, this.#name, asked)
  }
}

export async function reserve(
  deps: RpcDeps,
  quota: string,
  tokens: number,
  wish: ReserveOptions,
): Promise<Reservation> {
  // Whoever writes no types may leave it out.
  const { key, plan } = wish ?? {}
  if (typeof key !== 'string') throw invalidArgument(`say whose tokens of ${quota}: reserve(${tokens}, { key })`)
  const asked = parseCallOptions(deps, 'reserve', wish, OPTIONS)
  const admission = await decide(deps, TAKE.all, [{ quota, key, cost: tokens, plan }], asked)
  if (!admission.admitted) throw exceeded(quota, admission.retryAfterMs)
  const { how, taken } = admission
  return new Reservation(deps, quota, key, how === 'key' || how === 'exact' ? taken : 0)
}
