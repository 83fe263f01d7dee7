/** Tokens for work whose cost is known only afterwards: so many are taken before it, and what it came to is settled then. Settled once, however often it is said. */
import { checkInteger, LIMITS, TAKE } from '@leasehold/protocol'
import { parseCallOptions } from '../core/call-options.js'
import type { Core } from '../core/context.js'
import { type Known, WAIT_OPTIONS } from '../core/unknown-options.js'
import { checked, LeaseholdError } from '../errors.js'
import type { WaitOptions } from '../types.js'
import { changeKey, decide, nameOfChange } from './key-requests.js'
import { exceeded } from './results.js'
import type { KeyInfo, ReserveOptions } from './types.js'

const OPTIONS: Known<ReserveOptions> = { ...WAIT_OPTIONS, key: true, plan: true }

export class Reservation {
  readonly quota: string
  readonly key: string
  /** That were taken: none where the quota let the work pass without any (`shadow`, `whenUnavailable: 'allow'`). */
  readonly tokens: number
  readonly #core: Core
  readonly #name: string

  /** See Quota.reserve. */
  constructor(core: Core, quota: string, key: string, tokens: number) {
    this.#core = core
    this.#name = nameOfChange(core)
    this.quota = quota
    this.key = key
    this.tokens = tokens
  }

  /**
   * What the work has cost. Tokens that it did not need are there again; those that it needed beyond count, too, also where that leaves the key below
   * nothing. After an error it can be called again: it counts once.
   */
  async settle(actual: number, options: WaitOptions = {}): Promise<KeyInfo> {
    const asked = parseCallOptions(this.#core, 'settle', options)
    checked(() => checkInteger(actual, 'actual', 0, LIMITS.quotaTokensMax))
    return changeKey(this.#core, this.quota, this.key, actual - this.tokens, this.#name, asked)
  }
}

export async function reserve(core: Core, quota: string, tokens: number, wish: ReserveOptions): Promise<Reservation> {
  // Whoever writes no types may leave it out.
  const { key, plan } = wish ?? {}
  if (typeof key !== 'string') {
    throw new LeaseholdError('INVALID_ARGUMENT', `say whose tokens of ${quota}: reserve(${tokens}, { key })`, {
      executed: 'no',
    })
  }
  const admission = await decide(
    core,
    TAKE.all,
    [{ quota, key, cost: tokens, ...(plan !== undefined && { plan }) }],
    parseCallOptions(core, 'reserve', wish, OPTIONS),
  )
  if (!admission.admitted) throw exceeded(quota, admission.retryAfterMs)
  const { how, taken } = admission
  return new Reservation(core, quota, key, how === 'key' || how === 'exact' ? taken : 0)
}
