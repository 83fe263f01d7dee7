/**
 * When a worker on which nothing succeeds leaves its group, and when it returns. It is pure.
 *
 * A worker cannot tell whether it or its partitions are at fault, so it leaves for one **turn**: long enough for others to
 * try them. If the partition fails there too, it returns, and that does not count against it. Otherwise it stays out for a
 * backoff that grows until a round succeeds on it.
 */

import { errorBackoffMs } from '@leasehold/protocol/core'
import type { FailureCause } from '../lease/outcome-log.js'

/** By the number of earlier absences that counted against the worker. */
const ABSENCE_MS = [0, 15_000, 60_000, 120_000]
/** The shortest while its calls still hang, since each return would add more. */
const HANGING_ABSENCE_MS = 60_000

/** A tenure that its failures have ended. */
export interface FailedTenure {
  readonly partition: number
  readonly token: number
  /** The partition's consecutive failures, under any owner. */
  readonly failures: number
  /** Whether all of them were in this tenure. */
  readonly wasHealthy: boolean
  readonly cause: FailureCause
}

interface Absence extends FailedTenure {
  readonly sinceMs: number
  turnEndMs: number
}

/** What a worker that has left knows at one poll. */
export interface AbsenceFacts {
  readonly nowMs: number
  /** How long the other workers take to acquire a free partition and run it. */
  readonly turnMs: number
  readonly holdsPartitions: boolean
  readonly hasHangingCalls: boolean
  readonly isGroupEmpty: boolean
  /** If the latest round of the absence's partition failed, the fencing token under which it ran; otherwise 0. */
  readonly failedToken: number
}

export class Health {
  /** The latest failed tenure since a round last succeeded. */
  #failed: FailedTenure | null = null
  #absence: Absence | null = null
  #strikes = 0
  /** The partitions whose latest tenure here failed, and when they may run again. */
  readonly #partitions = new Map<number, { readonly failures: number; readonly backoffEndMs: number }>()

  /** Null while the worker belongs in the group. */
  get absence(): FailedTenure | null {
    return this.#absence
  }

  /** Whether a tenure has failed since a round last succeeded. */
  get hasFailed(): boolean {
    return this.#failed !== null
  }

  /** The partition's consecutive failures when it last failed here, or 0 if it has succeeded since. */
  failuresOf(partition: number): number {
    return this.#partitions.get(partition)?.failures ?? 0
  }

  /** The partition's backoff by this worker's own failures, for a cluster that keeps no record. */
  backoffMs(partition: number, nowMs: number): number {
    return Math.max(0, (this.#partitions.get(partition)?.backoffEndMs ?? 0) - nowMs)
  }

  succeeded(partition: number): void {
    this.#failed = null
    this.#strikes = 0
    this.forget(partition)
  }

  /** The partition has succeeded, here or elsewhere. */
  forget(partition: number): void {
    this.#partitions.delete(partition)
  }

  failed(tenure: FailedTenure, nowMs: number): void {
    const { partition, failures } = tenure
    this.#failed = tenure
    this.#partitions.set(partition, { failures, backoffEndMs: nowMs + errorBackoffMs(failures) })
  }

  /** Starts an absence. `hasFailed` must be true. Returns how many in a row are the worker's fault, or 0 if that is unknown. */
  leave(nowMs: number, turnMs: number): number {
    const failed = this.#failed!
    this.#failed = null
    this.#absence = { ...failed, sinceMs: nowMs, turnEndMs: nowMs + this.backoffMs(failed.partition, nowMs) + turnMs }
    return this.#strikes > 0 && failed.wasHealthy ? this.#strikes + 1 : 0
  }

  /** Ends the absence if it is time. */
  poll({ nowMs, turnMs, holdsPartitions, hasHangingCalls, isGroupEmpty, failedToken }: AbsenceFacts): void {
    const absence = this.#absence
    if (absence === null) return
    if (holdsPartitions) absence.turnEndMs = Math.max(absence.turnEndMs, nowMs + turnMs)
    if (nowMs < absence.turnEndMs && !isGroupEmpty) return
    if (!isGroupEmpty && failedToken <= absence.token) {
      const absenceMs = Math.max(
        ABSENCE_MS[this.#strikes] ?? ABSENCE_MS.at(-1)!,
        hasHangingCalls ? HANGING_ABSENCE_MS : 0,
      )
      if (nowMs < absence.sinceMs + absenceMs) return
      this.#strikes++
    }
    this.endAbsence()
  }

  endAbsence(): void {
    this.#absence = null
    this.#failed = null
  }
}
