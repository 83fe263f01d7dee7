/**
 * Checks that nothing is admitted from 1 s after a pause or block was acknowledged, until it ends in true time.
 *
 * A fault can keep the news from a member or a client. Tokens of a shared quota that were prefetched earlier may then
 * be spent until they expire, but no longer. A key has no such bound, because a deposed leader refills its own copy.
 */
import { LIMITS } from '@leasehold/protocol'
import { RATE_ERROR } from '../env/clocks.js'
import type { Host } from '../env/connection.js'
import type { Scheduler } from '../env/scheduler.js'
import type { CommittedLog } from './committed-log.js'
import type { Invariants } from './invariant.js'

const EFFECTIVE_MS = 1_000
/** A member that has not applied the change by then counts as cut off. */
const APPLIED_MS = 800

export interface SuspensionCheckerDeps {
  readonly scheduler: Scheduler
  readonly invariants: Invariants
  readonly committedLog: CommittedLog
  readonly members: readonly { readonly host: Host | null }[]
}

/** The way from a member to a client. It is intact if whatever the member sent has reached the client promptly. */
export interface Route {
  readonly host: Host
  readonly intact: boolean
}

interface Window {
  /** The quota and the key, which is empty for a pause. */
  readonly target: string
  readonly ackedMs: number
  readonly untilMs: number
  /** The target's committed resumes or unblocks when the request was first sent. One more ends the window. */
  readonly endings: number
  /** The members that applied it in time, with how often their process had been resumed by then. */
  readonly informed: Map<Host, number>
}

export class SuspensionChecker {
  readonly #deps: SuspensionCheckerDeps
  #windows: Window[] = []

  constructor(deps: SuspensionCheckerDeps) {
    this.#deps = deps
  }

  /** Call before the request is first sent, and call the result when it is acknowledged. */
  begin(quota: string, key: string, durationMs: number): () => void {
    const { scheduler, committedLog, members } = this.#deps
    const target = `${quota} ${key}`
    const untilMs = scheduler.nowMs + durationMs / (1 + RATE_ERROR) - 1
    const endings = this.#endingsOf(target)
    return () => {
      const { ackedIndex } = committedLog
      const window: Window = { target, ackedMs: scheduler.nowMs, untilMs, endings, informed: new Map() }
      this.#windows = [...this.#windows.filter((one) => one.untilMs > scheduler.nowMs), window]
      scheduler.after(APPLIED_MS, () => {
        for (const { host } of members)
          if (host !== null && host.replica.status.appliedIndex >= ackedIndex)
            window.informed.set(host, host.process.resumeCount)
      })
    }
  }

  /** Checks an admission by a member, or by the client at the end of a route. `key` is null for none. */
  check(quota: string, key: string | null, by: Host | Route): void {
    const { scheduler, invariants } = this.#deps
    const byClient = 'host' in by
    const host = byClient ? by.host : by
    for (const { target, ackedMs, untilMs, endings, informed } of this.#windows) {
      if (target !== `${quota} ` && target !== `${quota} ${key}`) continue
      const sinceMs = scheduler.nowMs - ackedMs
      if (sinceMs < EFFECTIVE_MS || scheduler.nowMs >= untilMs || this.#endingsOf(target) !== endings) continue
      const isCurrent = !host.process.paused && informed.get(host) === host.process.resumeCount
      const cutOff = byClient ? !(by.intact && isCurrent) : !informed.has(host)
      invariants.check(
        cutOff && (key !== null || sinceMs < LIMITS.quotaGrantMs),
        () => `${byClient ? 'a client of ' : ''}${host.name} admits ${sinceMs} ms after "${target}" was suspended`,
      )
    }
  }

  #endingsOf(target: string): number {
    return this.#deps.committedLog.model.suspensions.get(target)?.endings ?? 0
  }
}
