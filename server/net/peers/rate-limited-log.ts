/**
 * Suppresses repeated warnings about peers. A rejected peer can retry many times a second, which would drown out the
 * rest of the log. Memory is bounded however many senders there are.
 */
import type { Clock, Telemetry } from '../../ports/index.js'
import { PEER_LIMITS, type PeerLimits } from './limits.js'

interface Entry {
  loggedMs: number
  suppressed: number
}

export class RateLimitedLog {
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #limits: PeerLimits
  readonly #known = new Map<string, Entry>()

  constructor(clock: Clock, telemetry: Telemetry, limits: PeerLimits = PEER_LIMITS) {
    this.#clock = clock
    this.#telemetry = telemetry
    this.#limits = limits
  }

  /** Logs a warning unless the same event and `about` were logged recently. The next one counts the suppressed ones. */
  warn(event: string, about: string, fields: Readonly<Record<string, unknown>>): void {
    const nowMs = this.#clock.monotonicMs()
    const key = `${event}\n${about}`
    const known = this.#known.get(key)
    if (known !== undefined && nowMs - known.loggedMs < this.#limits.warningIntervalMs) {
      known.suppressed++
      return
    }
    this.#known.delete(key)
    // Evict the oldest entry: connections can come from any number of addresses.
    if (this.#known.size >= this.#limits.warningKeysMax) this.#known.delete(this.#known.keys().next().value!)
    this.#known.set(key, { loggedMs: nowMs, suppressed: 0 })
    this.#telemetry.log('warn', event, known === undefined ? fields : { ...fields, unsaid: known.suppressed })
  }
}
