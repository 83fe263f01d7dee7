/** Counts wrong credentials by address. The first from each is logged at once, the others as a count: a flood must not fill the log. */
import type { Clock, Telemetry } from '../ports/index.js'
import { ACCESS_LIMITS } from './limits.js'

export class AuthFailureLog {
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  /** Those that were not logged yet, and why the last one was wrong. */
  readonly #untold = new Map<string, { count: number; reason: string }>()
  #disarm: (() => void) | null = null

  constructor(clock: Clock, telemetry: Telemetry) {
    this.#clock = clock
    this.#telemetry = telemetry
  }

  count(from: string, reason: string): void {
    this.#telemetry.connectionRejected('credential')
    const address = this.#untold.has(from) || this.#untold.size < ACCESS_LIMITS.wrongAddressesMax ? from : 'others'
    const before = this.#untold.get(address)
    if (before === undefined) this.#say(address, 1, reason)
    this.#untold.set(address, { count: before === undefined ? 0 : before.count + 1, reason })
    this.#disarm ??= this.#clock.after(ACCESS_LIMITS.wrongSayMs, () => this.flush())
  }

  flush(): void {
    this.#disarm?.()
    this.#disarm = null
    for (const [address, { count, reason }] of this.#untold) if (count > 0) this.#say(address, count, reason)
    this.#untold.clear()
  }

  #say(address: string, count: number, reason: string): void {
    this.#telemetry.log('warn', 'credential refused', { address, count, reason })
  }
}
