/** Logs and counts the requests on the gateway port that an operator must know about. */
import { ERRORS, type ErrorCode, OP } from '@leasehold/protocol'
import type { Intake } from '../intake/index.js'

export class FailureLog {
  readonly #intake: Intake
  #admittedUnavailable = 0

  constructor(intake: Intake) {
    this.#intake = intake
  }

  /** Counts a request that failed before it reached a dispatcher. */
  count(code: ErrorCode): void {
    this.#intake.requestLog.count(OP.take, ERRORS[code].wire, [], 0, false)
  }

  failed(code: ErrorCode, detail: string, address: string | undefined): void {
    const { telemetry, requestLog } = this.#intake
    if (code !== 'QUOTA_EXCEEDED' && requestLog.shouldLog('failed', 0, 'gateway'))
      telemetry.log('warn', 'gateway check failed', { code, detail, address })
  }

  failedOpen(quota: string): void {
    const { telemetry, requestLog } = this.#intake
    telemetry.gauge('gateway_admitted_unavailable', ++this.#admittedUnavailable)
    if (requestLog.shouldLog('failed', 0, 'gateway')) telemetry.log('warn', 'gateway check failed open', { quota })
  }
}
