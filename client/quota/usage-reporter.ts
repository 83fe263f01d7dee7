/**
 * Tells the member what became of a quota's tokens where no draw does it anyway: what was spent, soon, since a bucket takes in nothing in its place
 * until then; what is left, before its time is over, since it would be lost. Once for many of them, and never while nothing is held.
 */

import { OP } from '@leasehold/protocol'
import { CallbackCall } from '../rpc/call.js'
import type { RequestDeps } from '../rpc/request.js'
import type { Timeline } from '../time/clocks.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import type { Allotment } from './allotment.js'
import type { CachedQuotaSpec } from './cached-spec.js'

const REPORT_MS = 250
/** For each token of the most that can be had at once: a small bucket would stand still for longer than it takes to fill. */
const REPORT_MS_PER_TOKEN = 16
/** What is left goes back so long before its time is over: the cluster has to hear of it by then. */
const RETURN_MS = 1_000
const REPLY_MS_MAX = 500

export interface UsageReporterDeps extends Pick<RequestDeps, 'calls' | 'clocks'> {
  readonly timeline: Timeline
  readonly wheel: TimerWheel
  readonly connections: ConnectionManager
}

export class UsageReporter {
  readonly #deps: UsageReporterDeps
  readonly #quota: string
  readonly #spec: CachedQuotaSpec
  readonly #alarm: Alarm
  #allotment: Allotment | null = null
  /** Of the tab: so many were told as spent. */
  reported = 0
  /** All that was spent has been told. Looked at with every token. */
  upToDate = true
  /** The tokens came for queued takes while others lack them: what is left goes back as soon as it lies unused. */
  #borrowed = false
  #urgent = false

  constructor(deps: UsageReporterDeps, quota: string, spec: CachedQuotaSpec) {
    this.#deps = deps
    this.#quota = quota
    this.#spec = spec
    this.#alarm = new Alarm((nowMs) => this.#onAlarm(nowMs))
  }

  /** A reply named this tab. `borrowed`: see #borrowed. */
  track(allotment: Allotment, borrowed: boolean, nowMs: number): void {
    this.#allotment = allotment
    this.#borrowed = borrowed
    this.#schedule(nowMs)
  }

  /** Reports in the next turn of the event loop, unless a draw has done so by then. */
  reportSoon(nowMs: number): void {
    this.upToDate = false
    this.#urgent = true
    this.#deps.wheel.set(this.#alarm, nowMs)
  }

  /** Some were spent, the first since it was quiet. */
  spent(): void {
    this.upToDate = false
    this.#schedule(this.#deps.clocks.monotonicMs())
  }

  /** What is to be said of it with a message that leaves now: the tab's number, and what was spent and returned. */
  report(allotment: Allotment | null): readonly [tab: number, spent: number, returned: number] {
    this.reported = allotment?.spent ?? 0
    this.upToDate = true
    return [allotment?.number ?? 0, this.reported, allotment?.returned ?? 0]
  }

  /** All that is left goes back. `done` is called once the member has heard, or cannot. */
  close(done: () => void): void {
    this.#deps.wheel.clear(this.#alarm)
    if (!this.#send(true, true, done)) done()
  }

  /** At the next moment at which there is something to say. */
  #schedule(nowMs: number): void {
    const { timeline, wheel } = this.#deps
    const leftMs = this.#allotment?.leftMs(timeline) ?? 0
    const returnMs =
      this.#allotment !== null && this.#allotment.left > 0 ? Math.max(leftMs / 2, leftMs - RETURN_MS) : leftMs
    const { limit } = this.#spec
    const reportMs = limit > 0 ? Math.min(REPORT_MS, limit * REPORT_MS_PER_TOKEN) : REPORT_MS
    const dueMs = this.upToDate && !this.#borrowed ? returnMs : Math.min(returnMs, reportMs)
    if (leftMs === 0 || (this.upToDate && this.#allotment!.left === 0)) wheel.clear(this.#alarm)
    else wheel.set(this.#alarm, nowMs + dueMs)
  }

  #onAlarm(nowMs: number): void {
    const leftMs = this.#allotment?.leftMs(this.#deps.timeline) ?? 0
    const unused = this.#borrowed && this.upToDate && !this.#urgent
    this.#urgent = false
    const mustReturn = (leftMs <= RETURN_MS || unused) && (this.#allotment?.left ?? 0) > 0
    if (mustReturn || !this.upToDate) this.#send(mustReturn, false, () => {})
    this.#schedule(nowMs)
  }

  /** False where it cannot be told any more. `holds`: the process stays alive for the answer. */
  #send(returnUnused: boolean, keepAlive: boolean, done: () => void): boolean {
    const { calls, clocks, connections, timeline } = this.#deps
    const allotment = this.#allotment
    if (allotment === null || !allotment.isValid(timeline) || allotment.connection !== connections.generation)
      return false
    if (returnUnused) allotment.returnUnused()
    if (!connections.open) return false
    const fields = () => [this.#quota, 0, 0, ...this.report(allotment)]
    const call = new CallbackCall({ op: OP.draw, keepAlive, fields, answered: done, failed: done })
    calls.submit(call, clocks.monotonicMs() + REPLY_MS_MAX)
    return true
  }
}
