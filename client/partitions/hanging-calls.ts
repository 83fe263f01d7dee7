/**
 * A worker's calls that still run although their partition's lease has ended. Each may hold a connection. It reports them
 * to the cluster, which bounds them for the whole group, and bounds its own by the same rule. That also
 * covers a partition that succeeds between its hangs, and a cluster that keeps no records.
 */

import { hangBackoffMs } from '@leasehold/protocol/core'

/** The tenure of such a call. */
export interface HangingCall {
  readonly partition: number
  readonly token: number
}

/** Tells the cluster that the call counts for `ttlMs`, or with 0 that it has returned. */
export type ReportHang = (call: HangingCall, ttlMs: number) => void

const REPORTS_PER_TTL = 3
/** Leaves room for the cluster to end a backoff early. */
const RECORDED_EXTRA_CALLS = 2

export class HangingCalls {
  readonly #report: ReportHang
  readonly #calls = new Map<HangingCall, { readonly sinceMs: number; reportedMs: number }>()

  constructor(report: ReportHang) {
    this.#report = report
  }

  get isEmpty(): boolean {
    return this.#calls.size === 0
  }

  add(call: HangingCall, nowMs: number): void {
    this.#calls.set(call, { sinceMs: nowMs, reportedMs: Number.NEGATIVE_INFINITY })
  }

  /** Returns false if the call was not counted. */
  remove(call: HangingCall): boolean {
    if (!this.#calls.delete(call)) return false
    this.#report(call, 0)
    return true
  }

  forget(partition: number): void {
    for (const call of this.#calls.keys()) if (call.partition === partition) this.#calls.delete(call)
  }

  /** Reports the calls that are new, or whose last report will soon expire. */
  refresh(nowMs: number, ttlMs: number): void {
    for (const [call, times] of this.#calls) {
      if (nowMs - times.reportedMs < ttlMs / REPORTS_PER_TTL) continue
      times.reportedMs = nowMs
      this.#report(call, ttlMs)
    }
  }

  /** How much longer this worker starts no call for the partition: 0 to Infinity. */
  backoffMs(partition: number, nowMs: number, isRecorded: boolean): number {
    const starts = [...this.#calls].flatMap(([call, { sinceMs }]) => (call.partition === partition ? sinceMs : []))
    const counted = Math.max(0, starts.length - (isRecorded ? RECORDED_EXTRA_CALLS : 0))
    return Math.max(0, ...starts.map((sinceMs) => sinceMs + hangBackoffMs(counted) - nowMs))
  }
}
