/** Logs and counts the requests on the gateway port that an operator must know about. */
import { ERRORS, type ErrorCode, OP } from '@leasehold/protocol'
import type { Intake } from '../intake/index.js'
import { GATEWAY_LIMITS as L } from './limits.js'

export class FailureLog {
  readonly #intake: Intake
  /** The quotas whose checks have failed open since their last decision. */
  readonly #unchecked = new Map<string, { readonly firstMs: number; lastMs: number; requests: number }>()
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

  failedOpen(quotas: readonly string[]): void {
    const { telemetry, requestLog, clock } = this.#intake
    const nowMs = clock.monotonicMs()
    for (const quota of new Set(quotas)) {
      const { firstMs = nowMs, requests = 0 } = this.#unchecked.get(quota) ?? {}
      if (requests > 0 || this.#unchecked.size < L.warningsPerEventMax)
        this.#unchecked.set(quota, { firstMs, lastMs: nowMs, requests: requests + 1 })
    }
    telemetry.gauge('gateway_admitted_unavailable', ++this.#admittedUnavailable)
    if (requestLog.shouldLog('failed', 0, 'gateway'))
      telemetry.log('warn', 'gateway check failed open', { quota: quotas.join(', ') })
  }

  /** Logs the end of failing open, with a count, which the sampled events do not give. */
  decided(quota: string): void {
    const unchecked = this.#unchecked.size === 0 ? undefined : this.#unchecked.get(quota)
    const { telemetry, clock } = this.#intake
    if (unchecked === undefined || clock.monotonicMs() - unchecked.firstMs < L.uncheckedMsMin) return
    this.#unchecked.delete(quota)
    const { firstMs, lastMs, requests } = unchecked
    telemetry.log('warn', 'gateway checks are decided again', {
      quota,
      unchecked: requests,
      spanMs: Math.round(lastMs - firstMs),
    })
  }
}
