/** Logs the progress of a long copy, at most once per interval. A short copy logs nothing. */
import type { Telemetry } from '../../ports/index.js'

const INTERVAL_MS = 5_000

export class ProgressLog {
  readonly #telemetry: Telemetry
  readonly #event: string
  readonly #nowMs: () => number
  #loggedMs: number

  constructor(telemetry: Telemetry, event: string, nowMs: () => number) {
    this.#telemetry = telemetry
    this.#event = event
    this.#nowMs = nowMs
    this.#loggedMs = nowMs()
  }

  report(fields: Readonly<Record<string, number>>): void {
    if (this.#nowMs() - this.#loggedMs < INTERVAL_MS) return
    this.#loggedMs = this.#nowMs()
    this.#telemetry.log('info', this.#event, fields)
  }
}
