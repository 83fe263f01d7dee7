/**
 * Rate-limited log of bad credentials. The first failure from an address is logged at once and the rest as a periodic
 * count, so that a flood cannot fill the log.
 */
import type { Clock, Telemetry } from '../../ports/index.js'
import { ACCESS_LIMITS } from './limits.js'

export class AuthFailureLog {
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  /** By address: the number of failures not yet logged, and the reason for the last one. */
  readonly #pending = new Map<string, { count: number; reason: string }>()
  #cancelFlush: (() => void) | null = null

  constructor(clock: Clock, telemetry: Telemetry) {
    this.#clock = clock
    this.#telemetry = telemetry
  }

  count(from: string, reason: string): void {
    this.#telemetry.connectionRejected('credential')
    const address = this.#pending.has(from) || this.#pending.size < ACCESS_LIMITS.failureAddressesMax ? from : 'others'
    const before = this.#pending.get(address)
    if (before === undefined) this.#log(address, 1, reason)
    this.#pending.set(address, { count: before === undefined ? 0 : before.count + 1, reason })
    this.#cancelFlush ??= this.#clock.after(ACCESS_LIMITS.failureLogMs, () => this.flush())
  }

  flush(): void {
    this.#cancelFlush?.()
    this.#cancelFlush = null
    for (const [address, { count, reason }] of this.#pending) if (count > 0) this.#log(address, count, reason)
    this.#pending.clear()
  }

  #log(address: string, count: number, reason: string): void {
    this.#telemetry.log('warn', 'credential refused', { address, count, reason })
  }
}
