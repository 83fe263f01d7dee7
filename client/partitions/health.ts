/**
 * When a worker on which nothing succeeds leaves its group, and when it returns. It is pure. A round that finds no work proves
 * little, so a worker also leaves if a partition fails in two tenures while its others are only idle. A time slice proves
 * nothing, because work that ignores the timeout of a hung dependency ends the same way. So a worker whose rounds are all
 * slices leaves too, but that is never recorded as its fault.
 *
 * A worker cannot tell whether it or its partitions are at fault, so it leaves for one **turn**: long enough for others to
 * try them. If the partition fails there too, it returns, and that does not count against it. Otherwise it stays out for a
 * backoff that grows until it does some work, or has stayed for a while. Its whole time out of the group is a **cooldown**.
 */

import { errorBackoffMs } from '@leasehold/protocol/core'
import { type FailureCause, TIMEOUT } from '../lease/outcome-log.js'

/** By the number of earlier cooldowns that counted against the worker. */
const COOLDOWN_MS = [0, 15_000, 60_000, 120_000]
/** The shortest while its calls still hang, since each return would add more. */
const HANGING_COOLDOWN_MS = 60_000
/** After this long, an earlier cooldown no longer matters. */
const MEMORY_MS = 300_000
/** A running call looks healthy once it has taken twice as long as the one that failed, and this much longer. */
const OUTLAST_MS = 2_000

/** A tenure that its failures have ended. */
export interface FailedTenure {
  readonly partition: number
  readonly token: number
  /** The partition's consecutive failures, under any owner. */
  readonly failures: number
  /** Whether all of them were in this tenure. */
  readonly wasHealthy: boolean
  readonly cause: FailureCause
  /** How long its last call took. */
  readonly callMs: number
  /** For how long after `renewFor` that call could still have been a time slice. */
  readonly undecidedMs?: number
}

/** A round that returned 'again' after `renewFor`, under its lease. */
export type Slice = Pick<FailedTenure, 'partition' | 'token' | 'callMs'>

/** A tenure that counts toward the worker's share. */
export interface KeptTenure {
  readonly partition: number
  readonly failing: boolean
  /** Whether its latest round returned 'idle'. */
  readonly isIdle: boolean
  /** How long its running call has taken, or 0. */
  readonly callMs: number
}

/** A partition whose latest tenure here failed. */
interface FailedPartition {
  readonly tenure: FailedTenure
  readonly backoffEndMs: number
  /** The worker's count of busy rounds at that time. */
  readonly busyRounds: number
  /** When the worker last left while it was failing. */
  leftMs: number
}

interface Cooldown extends FailedTenure {
  readonly sinceMs: number
  turnEndMs: number
}

/** What a worker that has left knows at one poll. */
export interface CooldownFacts {
  readonly nowMs: number
  /** How long the other workers take to acquire a free partition and run it. */
  readonly turnMs: number
  readonly holdsPartitions: boolean
  readonly hasHangingCalls: boolean
  readonly isGroupEmpty: boolean
  /** If the latest round of the cooldown's partition failed, the fencing token under which it ran; otherwise 0. */
  readonly failedToken: number
}

/** A round without end never shows that its partition has recovered, except by lasting. */
const mayWork = ({ failing, callMs }: KeptTenure, failed: FailedTenure): boolean =>
  !failing || callMs > 2 * failed.callMs + OUTLAST_MS

export class Health {
  /** The latest failed tenure since a round last succeeded. */
  #failed: FailedTenure | null = null
  /** A second failed tenure of one partition, with no busy round on this worker since the first. */
  #stalled: FailedTenure | null = null
  /** By partition, the latest time slice since a round last succeeded in time. */
  readonly #slices = new Map<number, FailedTenure>()
  #cooldown: Cooldown | null = null
  #strikes = 0
  #returnedMs = Number.NEGATIVE_INFINITY
  #busyRounds = 0
  readonly #partitions = new Map<number, FailedPartition>()

  /** Null while the worker belongs in the group. */
  get cooldown(): FailedTenure | null {
    return this.#cooldown
  }

  /** The partition's consecutive failures when it last failed here, or 0 if it has succeeded since. */
  failuresOf(partition: number): number {
    return this.#partitions.get(partition)?.tenure.failures ?? 0
  }

  /** The partition's backoff by this worker's own failures, for a cluster that keeps no record. */
  backoffMs(partition: number, nowMs: number): number {
    return Math.max(0, (this.#partitions.get(partition)?.backoffEndMs ?? 0) - nowMs)
  }

  /** A round is busy unless it returned 'idle'. */
  succeeded(partition: number, isBusy: boolean): void {
    this.#failed = null
    this.#slices.clear()
    this.forget(partition)
    if (!isBusy) return
    this.#busyRounds++
    this.#stalled = null
    this.#strikes = 0
  }

  sliced(slice: Slice): void {
    this.forget(slice.partition)
    this.#slices.set(slice.partition, { ...slice, failures: 0, wasHealthy: false, cause: TIMEOUT })
  }

  /** The partition has succeeded, here or elsewhere. */
  forget(partition: number): void {
    this.#partitions.delete(partition)
    if (this.#stalled?.partition === partition) this.#stalled = null
  }

  failed(tenure: FailedTenure, nowMs: number): void {
    const { partition, failures } = tenure
    const busyRounds = this.#busyRounds
    const earlier = this.#partitions.get(partition)
    const leftMs = earlier?.leftMs ?? Number.NEGATIVE_INFINITY
    this.#failed = tenure
    if (earlier?.busyRounds === busyRounds && nowMs - leftMs >= MEMORY_MS)
      this.#stalled = { ...tenure, wasHealthy: earlier.tenure.wasHealthy }
    this.#partitions.set(partition, { tenure, backoffEndMs: nowMs + errorBackoffMs(failures), busyRounds, leftMs })
  }

  /** The failed tenure because of which the worker should leave, or null. */
  reasonToLeave(kept: readonly KeptTenure[]): FailedTenure | null {
    const [failed = null] = this.#failed === null ? this.#slices.values() : [this.#failed]
    const stalled = this.#stalled
    const unsliced = kept.filter(({ partition }) => !this.#slices.has(partition))
    if (failed !== null && !unsliced.some((tenure) => mayWork(tenure, failed))) return failed
    return stalled !== null && kept.every((tenure) => tenure.isIdle || !mayWork(tenure, stalled)) ? stalled : null
  }

  /** Starts a cooldown. Returns how many in a row are the worker's fault, or 0 if that is unknown. */
  leave(reason: FailedTenure, nowMs: number, turnMs: number): number {
    if (nowMs - this.#returnedMs >= MEMORY_MS) this.#strikes = 0
    for (const partition of this.#partitions.values()) partition.leftMs = nowMs
    this.#cooldown = { ...reason, sinceMs: nowMs, turnEndMs: nowMs + this.backoffMs(reason.partition, nowMs) + turnMs }
    return this.#strikes > 0 && reason.wasHealthy ? this.#strikes + 1 : 0
  }

  /** Ends the cooldown if it is time. */
  poll({ nowMs, turnMs, holdsPartitions, hasHangingCalls, isGroupEmpty, failedToken }: CooldownFacts): void {
    const cooldown = this.#cooldown
    if (cooldown === null) return
    if (holdsPartitions) cooldown.turnEndMs = Math.max(cooldown.turnEndMs, nowMs + turnMs)
    if (nowMs < cooldown.turnEndMs && !isGroupEmpty) return
    if (!isGroupEmpty && failedToken <= cooldown.token) {
      const cooldownMs = Math.max(
        COOLDOWN_MS[this.#strikes] ?? COOLDOWN_MS.at(-1)!,
        hasHangingCalls ? HANGING_COOLDOWN_MS : 0,
      )
      if (nowMs < cooldown.sinceMs + cooldownMs) return
      this.#strikes++
    }
    this.endCooldown(nowMs)
  }

  endCooldown(nowMs: number): void {
    if (this.#cooldown !== null) this.#returnedMs = nowMs
    this.#cooldown = null
    this.#failed = null
    this.#stalled = null
    this.#slices.clear()
  }
}
