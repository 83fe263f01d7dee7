/**
 * Checks progress: while the cluster is healthy (health.ts), no call of the shipped client fails, and a holder that
 * keeps working loses no lease. Blocking steps of up to a twentieth of the TTL and slow handshakes excuse nothing.
 */
import type { Scheduler } from '../env/scheduler.js'
import type { ClusterHealth } from './health.js'
import type { Invariants } from './invariant.js'

/** The longest blocking step that must cost nothing. */
export const harmlessStepMs = (ttlMs: number): number => ttlMs / 20

/** What was checked on a healthy cluster. */
export interface ProgressCounts {
  calls: number
  /** Steps of work under a lease. */
  steps: number
  /** Those of a process that had blocked its event loop within the last TTL. */
  busySteps: number
  /** Those during a graceful restart of a member. */
  restartSteps: number
  /** Calls of `close({ release: true })` that had to free a lease. */
  closes: number
}

export const NO_PROGRESS: Readonly<ProgressCounts> = { calls: 0, steps: 0, busySteps: 0, restartSteps: 0, closes: 0 }

/** An application's process. All times are true time. */
export interface Subject {
  readonly name: string
  readonly ttlMs: number
  /** The end of its latest blocking step, of any length. */
  readonly blockedUntilMs: number
  /** The end of its latest stall of more than a twentieth of the TTL. */
  readonly stalledUntilMs: number
}

export class ProgressChecker {
  readonly counts: ProgressCounts = { ...NO_PROGRESS }
  readonly #scheduler: Scheduler
  readonly #invariants: Invariants
  readonly #health: ClusterHealth

  constructor(scheduler: Scheduler, invariants: Invariants, health: ClusterHealth) {
    this.#scheduler = scheduler
    this.#invariants = invariants
    this.#health = health
  }

  /**
   * Checks a call that has just ended. `failure` is null if it succeeded, or ended as its caller must expect. `fromMs`
   * is when the call began, or earlier, when the validity of the lease that it reports as lost did.
   */
  checkCall(subject: Subject, method: string, fromMs: number, failure: string | null): void {
    if (!this.#appliesSince(subject, fromMs)) return
    this.counts.calls++
    this.#invariants.check(
      failure === null,
      () => `no progress: ${method} of ${subject.name}, judged from ${fromMs}, fails on a healthy cluster: ${failure}`,
    )
  }

  /** Checks a lease after a step of its work. `renewedMs` is when its validity began, and `loss` why it has ended. */
  checkStep(subject: Subject, renewedMs: number, loss: string | null): void {
    if (!this.#appliesSince(subject, renewedMs)) return
    this.counts.steps++
    if (subject.blockedUntilMs > this.#scheduler.nowMs - subject.ttlMs) this.counts.busySteps++
    if (this.#health.restarting !== null) this.counts.restartSteps++
    this.#invariants.check(
      loss === null,
      () => `no progress: ${subject.name} loses a lease with a TTL of ${subject.ttlMs} on a healthy cluster: ${loss}`,
    )
  }

  /** Checks a `close({ release: true })` that has just ended. Blocking steps may use up its time limit. */
  checkClose(subject: Subject, calledMs: number, unreleased: readonly number[]): void {
    if (!this.#appliesSince(subject, calledMs) || subject.blockedUntilMs > calledMs) return
    this.counts.closes++
    this.#invariants.check(
      unreleased.length === 0,
      () => `no progress: ${subject.name} has closed on a healthy cluster, and left tokens ${unreleased} to expire`,
    )
  }

  #appliesSince(subject: Subject, fromMs: number): boolean {
    return subject.stalledUntilMs <= fromMs && this.#health.isHealthySince(fromMs)
  }
}
