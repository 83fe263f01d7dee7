/**
 * The takes that a member has counted since it started. A quota's totals are those of its `StepCounts`, plus those that
 * were kept here when earlier ones were dropped, so a take pays nothing for them.
 */
import { NO_TAKES, type TakeCounts } from './report.js'
import type { StepCounts } from './step-counts.js'

export interface TotalsReport {
  /** Includes deleted quotas. */
  readonly all: TakeCounts
  /** The existing quotas that have had takes. */
  readonly quotas: ReadonlyMap<string, TakeCounts>
}

const sum = (a: TakeCounts, b = NO_TAKES): TakeCounts => ({
  admitted: a.admitted + b.admitted,
  denied: a.denied + b.denied,
  shadowDenied: a.shadowDenied + b.shadowDenied,
})

export class TakeTotals {
  readonly #exists: (quota: string) => boolean
  readonly #quotas = new Map<string, TakeCounts>()
  #all = NO_TAKES

  constructor(exists: (quota: string) => boolean) {
    this.#exists = exists
  }

  get size(): number {
    return this.#quotas.size
  }

  /** Keeps the totals of counts that are being dropped. */
  keep(quota: string, { totals }: StepCounts): void {
    this.#all = sum(totals, this.#all)
    if (this.#exists(quota)) this.#quotas.set(quota, sum(totals, this.#quotas.get(quota)))
  }

  dropDeleted(): void {
    for (const quota of this.#quotas.keys()) if (!this.#exists(quota)) this.#quotas.delete(quota)
  }

  report(current: ReadonlyMap<string, StepCounts>): TotalsReport {
    this.dropDeleted()
    const quotas = new Map(this.#quotas)
    let all = this.#all
    for (const [quota, { totals }] of current) {
      all = sum(totals, all)
      if (this.#exists(quota)) quotas.set(quota, sum(totals, quotas.get(quota)))
    }
    return { all, quotas }
  }
}
