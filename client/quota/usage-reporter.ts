/**
 * Tells the member what became of a quota's tokens where no draw does it anyway: what was spent, soon, since a bucket takes in nothing in its place
 * until then; what is left, before its time is over, since it would be lost. Once for many of them, and never while nothing is held.
 */

import { OP } from '@leasehold/protocol'
import { CallbackCall } from '../rpc/call.js'
import type { RequestDeps } from '../rpc/request.js'
import type { Timeline } from '../time/clocks.js'
import { Alarm, type DeadlineWheel } from '../time/timer-wheel.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import type { Tab } from './allotment.js'
import type { CachedQuotaSpec } from './cached-spec.js'

const TELL_MS = 250
/** For each token of the most that can be had at once: a small bucket would stand still for longer than it takes to fill. */
const TELL_MS_PER_TOKEN = 16
/** What is left goes back so long before its time is over: the cluster has to hear of it by then. */
const GIVE_BACK_MS = 1_000
const ANSWER_MS_MAX = 500

export interface UsageReporterDeps extends Pick<RequestDeps, 'calls' | 'clocks'> {
  readonly timeline: Timeline
  readonly wheel: DeadlineWheel
  readonly connections: ConnectionManager
}

export class UsageReporter {
  readonly #deps: UsageReporterDeps
  readonly #quota: string
  readonly #facts: CachedQuotaSpec
  readonly #alarm: Alarm
  #tab: Tab | null = null
  /** Of the tab: so many were told as spent. */
  told = 0
  /** All that was spent has been told. Looked at with every token. */
  quiet = true
  /** The tokens came for queued takes while others lack them: what is left goes back as soon as it lies unused. */
  #borrowed = false
  #hurried = false

  constructor(deps: UsageReporterDeps, quota: string, facts: CachedQuotaSpec) {
    this.#deps = deps
    this.#quota = quota
    this.#facts = facts
    this.#alarm = new Alarm((nowMs) => this.#ring(nowMs))
  }

  /** A reply named this tab. `borrowed`: see #borrowed. */
  holds(tab: Tab, borrowed: boolean, nowMs: number): void {
    this.#tab = tab
    this.#borrowed = borrowed
    this.#wake(nowMs)
  }

  /** Reports in the next turn of the event loop, unless a draw has done so by then. */
  hurry(nowMs: number): void {
    this.quiet = false
    this.#hurried = true
    this.#deps.wheel.set(this.#alarm, nowMs)
  }

  /** Some were spent, the first since it was quiet. */
  spent(): void {
    this.quiet = false
    this.#wake(this.#deps.clocks.monotonicMs())
  }

  /** What is to be said of it with a message that leaves now: the tab's number, and what was spent and returned. */
  report(tab: Tab | null): readonly [tab: number, spent: number, returned: number] {
    this.told = tab?.spent ?? 0
    this.quiet = true
    return [tab?.number ?? 0, this.told, tab?.returned ?? 0]
  }

  /** All that is left goes back. `done` is called once the member has heard, or cannot. */
  close(done: () => void): void {
    this.#deps.wheel.clear(this.#alarm)
    if (!this.#tell(true, true, done)) done()
  }

  /** At the next moment at which there is something to say. */
  #wake(nowMs: number): void {
    const { timeline, wheel } = this.#deps
    const leftMs = this.#tab?.leftMs(timeline) ?? 0
    const backMs = this.#tab !== null && this.#tab.left > 0 ? Math.max(leftMs / 2, leftMs - GIVE_BACK_MS) : leftMs
    const { limit } = this.#facts
    const tellMs = limit > 0 ? Math.min(TELL_MS, limit * TELL_MS_PER_TOKEN) : TELL_MS
    const dueMs = this.quiet && !this.#borrowed ? backMs : Math.min(backMs, tellMs)
    if (leftMs === 0 || (this.quiet && this.#tab!.left === 0)) wheel.clear(this.#alarm)
    else wheel.set(this.#alarm, nowMs + dueMs)
  }

  #ring(nowMs: number): void {
    const leftMs = this.#tab?.leftMs(this.#deps.timeline) ?? 0
    const unused = this.#borrowed && this.quiet && !this.#hurried
    this.#hurried = false
    const late = (leftMs <= GIVE_BACK_MS || unused) && (this.#tab?.left ?? 0) > 0
    if (late || !this.quiet) this.#tell(late, false, () => {})
    this.#wake(nowMs)
  }

  /** False where it cannot be told any more. `holds`: the process stays alive for the answer. */
  #tell(seal: boolean, holds: boolean, done: () => void): boolean {
    const { calls, clocks, connections, timeline } = this.#deps
    const tab = this.#tab
    if (tab === null || !tab.live(timeline) || tab.connection !== connections.generation) return false
    if (seal) tab.seal()
    if (!connections.open) return false
    const fields = () => [this.#quota, 0, 0, ...this.report(tab)]
    const call = new CallbackCall({ op: OP.draw, holds, fields, answered: done, failed: done })
    calls.submit(call, clocks.monotonicMs() + ANSWER_MS_MAX)
    return true
  }
}
