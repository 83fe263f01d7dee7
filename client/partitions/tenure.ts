/**
 * One worker's ownership of one partition: `setup`, the rounds, `cleanup` and the release.
 *
 * Invariants: the application's calls never overlap, and the lease is never released under one. `setup` and rounds start
 * only under a valid lease. A timer renews it between the calls, but during one only for `renewFor`.
 */

import { describe } from '@leasehold/protocol/core'
import { invalidArgument, LeaseLostError } from '../errors.js'
import type { AcquireDeps } from '../lease/acquire.js'
import { BoundedRenewal, renewUntilStopped } from '../lease/bounded-renewal.js'
import type { Grant } from '../lease/grant.js'
import { Lease, releaseAndFindLoss } from '../lease/lease.js'
import { afterDrains, runWork } from '../lease/with-lease.js'
import { isCausedByAbort, wasGivenUp } from '../lease/work-errors.js'
import { sleep } from '../time/sleep.js'
import { onAbort } from '../util/abort.js'
import { backoffMs } from '../util/backoff.js'
import { currentContext } from '../util/context.js'
import type { PartitionArgs } from './options.js'

const IDLE_MS_MAX = 1_000
const BACKOFF_BASE_MS = 500
const BACKOFF_MAX_MS = 30_000

/** What a tenure needs from its worker. */
export interface TenureOwner {
  /** Whether so many earlier calls for this partition still hang that no other may start. */
  isSuspended(partition: number): boolean
  /** A round has returned or thrown in time, `ranMs` after the tenure's setup. */
  progressed(partition: number, ranMs: number): void
  /** A call has outlasted its lease or `renewFor`. */
  timedOut(): void
  stop(): void
  report(error: unknown, partition: number): void
}

export class Tenure<State> {
  readonly lease: Lease
  readonly #deps: AcquireDeps
  readonly #args: PartitionArgs<State>
  readonly #owner: TenureOwner
  readonly #grant: Grant
  /** Aborts once no further round may start. */
  readonly #ending = new AbortController()
  /** Null during a call. */
  #betweenCalls: BoundedRenewal | null
  /** Null until `setup` has succeeded. */
  #prepared: { readonly state: State; readonly atMs: number } | null = null
  /** Consecutive calls that threw. */
  #failures = 0
  #hasReportedLoss = false

  constructor(deps: AcquireDeps, args: PartitionArgs<State>, owner: TenureOwner, lease: Lease) {
    this.lease = lease
    this.#deps = deps
    this.#args = args
    this.#owner = owner
    this.#grant = Lease.grantOf(lease)
    this.#betweenCalls = renewUntilStopped(deps, this.#grant)
  }

  get partition(): number {
    return this.lease.slot
  }
  /** Whether it counts toward the worker's share. */
  get kept(): boolean {
    return this.lease.remainingMs() > 0 && !this.#ending.signal.aborted
  }
  get inCall(): boolean {
    return this.#betweenCalls === null
  }
  /** Whether a call is still running although the lease has ended. */
  get abandoned(): boolean {
    return this.inCall && this.lease.remainingMs() === 0
  }
  get failing(): boolean {
    return this.#failures > 0
  }

  /** Asks the running call to end, and starts no further round. `why` completes "partition 3 of orders ...". */
  end(why: string): void {
    const { name, token } = this.lease
    this.#ending.abort(
      new LeaseLostError(name, token, 'released', 'no', `partition ${this.partition} of ${name} ${why}`),
    )
  }

  /** Resolves after the release. Never rejects. */
  async run(): Promise<void> {
    const grants = [this.#grant]
    // After a handover or `close()` has aborted the signal, the lease can still be lost.
    const onLoss = (loss: LeaseLostError): void => this.#reportIfNew(loss)
    // The whole tenure is one piece of work, so that `close()` and `handover()` also wait for `cleanup`.
    await runWork(this.#deps, grants, { renewForMs: null, main: this.#args.work, onLoss }, async (lost) => {
      if (lost.aborted) this.#interrupt(lost.reason)
      onAbort(lost, () => this.#interrupt(lost.reason))
      await this.#runRounds()
      await this.#cleanUp()
    })
    // After a local expiry too: the cluster may still have the grant.
    const loss = await afterDrains(this.#deps, grants, 0, () => releaseAndFindLoss(this.lease))
    this.#betweenCalls?.stop()
    this.#reportIfNew(loss)
  }

  #reportIfNew(loss: LeaseLostError | null): void {
    if (loss === null || this.#hasReportedLoss) return
    this.#hasReportedLoss = true
    this.#owner.report(loss, this.partition)
  }

  #interrupt(loss: LeaseLostError): void {
    this.#ending.abort(loss)
    if (wasGivenUp(loss)) return
    this.#hasReportedLoss = true
    const { name, token } = this.lease
    const isFromStalls = this.#grant.lossReport?.isFromStalls === true
    const timedOut = this.inCall && (loss.reason === 'expired' || isFromStalls)
    if (timedOut) this.#owner.timedOut()
    const unrenewed = timedOut && this.#args.renewForMs === null && !isFromStalls
    const detail = `the partition expired while its work was running. Unless the work hangs, set renewFor to the longest that a round may take`
    const error = unrenewed ? new LeaseLostError(name, token, 'expired', 'yes', detail) : loss
    this.#owner.report(error, this.partition)
  }

  async #runRounds(): Promise<void> {
    const { signal } = this.#ending
    const { token, ttlMs } = this.lease
    const idleMs = Math.min(IDLE_MS_MAX, ttlMs / 8)
    const minMs = Math.floor(ttlMs / 4)
    while (this.kept) {
      let pauseMs = idleMs
      try {
        await this.lease.ensure(minMs, { signal })
        await this.#deps.turns.next()
        // Other rounds may have blocked the event loop since `ensure()`.
        if (!this.kept || this.lease.remainingMs() < minMs) continue
        if (!this.#owner.isSuspended(this.partition) && (await this.#step()) === 'again') pauseMs = 0
      } catch (error) {
        if (!isCausedByAbort(error, signal)) this.#owner.report(error, this.partition)
        pauseMs = backoffMs(this.#deps.session.seed, token | 0, ++this.#failures, BACKOFF_MAX_MS, BACKOFF_BASE_MS)
      }
      await sleep(this.#deps, pauseMs, signal).catch(() => {})
    }
  }

  /** Runs `setup` until it has succeeded, and then one round at a time. */
  async #step(): Promise<'again' | 'idle'> {
    const { setup, work } = this.#args
    const { partition, lease } = this
    const { signal } = this.#ending
    if (this.#prepared === null) {
      const state = (await this.#call(() => setup?.(partition, lease, signal))) as State
      this.#prepared = { state, atMs: this.#deps.clocks.monotonicMs() }
      return 'again'
    }
    const { state, atMs } = this.#prepared
    // Each round has its own signal, so that listeners do not accumulate.
    const round = new AbortController()
    const context = currentContext()
    const unsubscribe = onAbort(signal, () => context.runInAsyncScope(() => round.abort(signal.reason)))
    try {
      const decision = await this.#call(() => work(partition, lease, round.signal, state))
      if (decision === 'stop') this.#owner.stop()
      else if (decision !== 'again' && decision !== 'idle' && !signal.aborted)
        throw invalidArgument(`the work must return 'again', 'idle' or 'stop', not ${describe(decision)}`)
      this.#failures = 0
      return decision === 'idle' ? 'idle' : 'again'
    } finally {
      unsubscribe()
      // Work that only ends on its signal has made no progress.
      if (!signal.aborted) this.#owner.progressed(partition, this.#deps.clocks.monotonicMs() - atMs)
    }
  }

  async #cleanUp(): Promise<void> {
    const { cleanup } = this.#args
    if (cleanup === undefined || this.#prepared === null) return
    const { state } = this.#prepared
    await this.#deps.turns.next()
    try {
      await this.#call(() => cleanup(this.partition, this.lease, state))
    } catch (error) {
      this.#owner.report(error, this.partition)
    }
  }

  async #call<T>(call: () => Promise<T> | T): Promise<T> {
    const { renewForMs } = this.#args
    const onLimit = (loss: LeaseLostError): void => this.#interrupt(loss)
    this.#betweenCalls!.stop()
    this.#betweenCalls = null
    const renewal = renewForMs === null ? null : new BoundedRenewal(this.#deps, this.#grant, renewForMs, onLimit)
    try {
      return await call()
    } finally {
      // A call that blocked the event loop ends before the timer of an expiry can fire.
      this.#grant.expireIfDue()
      renewal?.stop()
      this.#betweenCalls = renewUntilStopped(this.#deps, this.#grant)
    }
  }
}
