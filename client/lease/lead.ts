/**
 * The leader election loop behind `lead()`: wait for the lease, run the work while it is held, step down when the work
 * stops or throws, and campaign again when the lease is lost. The lease is renewed between calls of the work, and during
 * each up to its limit. Every failure is reported, and a round that returns neither 'again' nor 'stop' has failed.
 */

import { type Duration, describe, durationMs, LIMITS } from '@leasehold/protocol/core'
import { abortedError, checked, invalidArgument, LeaseholdError, LeaseLostError } from '../errors.js'
import { type SleepDeps, sleep, throwIfStopped } from '../time/sleep.js'
import type { AcquireOptions, LeadDecision, RenewalOptions } from '../types.js'
import { onAbort } from '../util/abort.js'
import { jitter } from '../util/backoff.js'
import type { KnownOptions } from '../util/unknown-options.js'
import { WITH_LEASE_OPTIONS } from './acquire.js'
import { rejectsWork } from './grant-state.js'
import { isReportLate, reportLate } from './job.js'
import { Lease, releaseAndFindLoss } from './lease.js'
import { causeOf, TIMEOUT } from './outcome-log.js'
import { outcomesOf } from './recorded-grant.js'
import { DISPOSE_MS } from './release.js'
import { Countdown, fixedCountdown, parseRenewalLimit, type RenewalLimit } from './renewal-limit.js'
import { unlessAborted } from './renewals.js'
import type { Loop } from './shutdown.js'
import { afterDrains, runWork, type WorkDeps } from './with-lease.js'
import { ErrorReporter, formatError, hasTimedOut, isCausedByAbort, wasGivenUp } from './work-errors.js'

/**
 * One round of a leader's work, called repeatedly while the lease is held. `signal` aborts when the lease is lost,
 * `renewFor` has passed, a handover waits for the round, or the signal passed to `lead()` aborts. Long rounds should stop on it.
 */
export type Work = (lease: Lease, signal: AbortSignal) => Promise<LeadDecision>

const BACKOFF_BASE_MS = 500
const BACKOFF_MAX_MS = 30_000
/** The time between campaigns that end at once. */
const INTERVAL_MS = 1_000

/** Options of `lead()`. Unlike in `acquire()`, `wait` defaults to `Infinity`, and the acquire repeats when it runs out. */
export interface LeadOptions extends AcquireOptions, RenewalOptions {
  /**
   * The validity that the lease must have left before each call of the work. See {@link Lease.ensure} for its maximum.
   * @defaultValue a quarter of `ttl`
   */
  readonly min?: Duration | undefined
  /**
   * The longest that each call of the work may take: 1 ms to 365 days. Until it ends or this time has passed, the client
   * renews the lease on a timer. Then it aborts that call's signal, and steps down once the call has ended.
   * @defaultValue `'5m'`, or `ttl` if that is longer, counted from that call's last `ensure()` or `renew()`
   */
  readonly renewFor?: Duration | undefined
  /**
   * Receives errors thrown by the work, failed acquires, and the loss of the lease during the work. It is not awaited.
   * If it throws or rejects, `lead()` stops and rejects with that error.
   * @defaultValue emits a process warning
   */
  readonly onError?: ((error: unknown) => void) | undefined
}

export const LEAD_OPTIONS: KnownOptions<LeadOptions> = { ...WITH_LEASE_OPTIONS, min: true, onError: true }

/** How a campaign ended. If `failed`, the next one follows an exponential backoff. */
interface Outcome {
  readonly stop: boolean
  readonly failed: boolean
  /** The error to report, or null. */
  readonly error: unknown
}

const LOST: Outcome = { stop: false, failed: false, error: null }
const STOP: Outcome = { stop: true, failed: false, error: null }

export interface LeadDeps extends SleepDeps, WorkDeps {
  readonly recordErrorMessages: boolean
}

export class LeaderLoop implements Loop {
  readonly #deps: LeadDeps
  readonly #acquire: () => Promise<Lease>
  readonly #callerSignal: AbortSignal | undefined
  /** Aborts with the caller's signal, on `stop()`, or when `onError` fails. */
  readonly #stop = new AbortController()
  readonly #signal = this.#stop.signal
  readonly #minMs: number | null
  readonly #limit: RenewalLimit | null
  readonly #errors: ErrorReporter<[error: unknown]>
  readonly #hasOnError: boolean
  readonly #work: Work
  /** Failed campaigns since the work last returned normally. */
  #failures = 0
  /** `stop()` came before any other reason to end. */
  #isStopped = false
  #failure: { readonly error: unknown } | null = null
  /** The fencing token of the last loss that was reported. */
  #reportedToken = 0

  constructor(
    deps: LeadDeps,
    name: string,
    acquire: (options: AcquireOptions) => Promise<Lease>,
    { min, onError, renewFor, renewOnUse, ...options }: LeadOptions,
    work: Work,
  ) {
    this.#deps = deps
    this.#acquire = () => acquire({ ...options, signal: this.#signal, wait: options.wait ?? Number.POSITIVE_INFINITY })
    this.#callerSignal = options.signal
    this.#minMs = min === undefined ? null : checked(() => durationMs(min, 'min'))
    this.#limit = parseRenewalLimit({ renewFor, renewOnUse }, LIMITS.roundRenewForMsDefault)
    const warn = (error: unknown): void => deps.warn(`leading ${name}: ${formatError(error)}`)
    this.#errors = new ErrorReporter(onError ?? warn, (thrown) => this.#fail(thrown))
    this.#hasOnError = onError !== undefined
    this.#work = work
  }

  /** Resolves when the work returns 'stop', or after `stop()`. Rejects with ABORTED, or with an error that is not retryable. */
  async run(): Promise<void> {
    const caller = this.#callerSignal
    const stop = (): void => this.#stop.abort(caller!.reason)
    if (caller?.aborted) stop()
    const unsubscribe = onAbort(caller, stop)
    await this.#runCampaigns().catch((error: unknown) => {
      if (!(this.#isStopped && isCausedByAbort(error, this.#signal))) this.#fail(error)
    })
    unsubscribe()
    this.#errors.loopEnded(this.#deps.warn)
    if (this.#failure !== null) throw this.#failure.error
  }

  stop(): void {
    this.#isStopped = !this.#signal.aborted
    this.#stop.abort()
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    this.#stop.abort()
  }

  #report(error: unknown): void {
    if (error === null) return
    if (error instanceof LeaseLostError) this.#reportedToken = error.token
    this.#errors.report(error)
  }

  async #runCampaigns(): Promise<void> {
    const { clocks, session } = this.#deps
    for (let round = 1; ; round++) {
      const fromMs = clocks.monotonicMs()
      const { stop, failed } = await this.#campaign()
      if (stop) return
      const roll = jitter(session.seed, round, this.#failures)
      const delayMs = failed
        ? roll * Math.min(BACKOFF_MAX_MS, BACKOFF_BASE_MS * 2 ** Math.min(this.#failures++, 16))
        : fromMs + INTERVAL_MS * (1 - roll / 2) - clocks.monotonicMs()
      await sleep(this.#deps, delayMs, this.#signal)
    }
  }

  /** One attempt to acquire the lease and, if that succeeds, one period of leadership. */
  async #campaign(): Promise<Outcome> {
    throwIfStopped(this.#deps, this.#signal)
    let lease: Lease
    try {
      lease = await this.#acquire()
    } catch (error) {
      const outcome = recover(error, false)
      this.#report(outcome.error)
      return outcome
    }
    let outcome: Outcome | undefined
    try {
      outcome = await this.#runAsLeader(lease)
      return outcome
    } finally {
      // On 'stop', finish() has already waited for the release.
      const loss = outcome?.stop ? null : await this.#afterDrains(lease, () => releaseAndFindLoss(lease))
      if (outcome?.stop === false) await this.#afterHandover(lease)
      const grant = Lease.grantOf(lease)
      // A round may release or transfer its own lease. The report is retried in the background, and no lease depends on it.
      if (isReportLate(grant)) await reportLate(this.#deps, grant, DISPOSE_MS).catch(() => {})
      if (outcome !== undefined) this.#report(outcome.error)
      const isLogged = !this.#hasOnError && grant.lossReport?.isExpiryAfterClose
      if (this.#reportedToken !== lease.token && !isLogged) this.#report(loss)
    }
  }

  /** In an outage, a handover outlasts the disposal. A campaign could then win the lease back before it returns. */
  async #afterHandover(lease: Lease): Promise<void> {
    const handover = Lease.grantOf(lease).handover?.result.then(() => {})
    // The handover's caller gets its error, and the next campaign checks the signal.
    if (handover !== undefined) await unlessAborted(handover, this.#signal).catch(() => {})
  }

  /** No round renews the lease while a handover waits for other work, so a timer does. */
  #afterDrains<T>(lease: Lease, next: () => T | Promise<T>): Promise<T> {
    return afterDrains(this.#deps, [Lease.grantOf(lease)], fixedCountdown(LIMITS.handoverDrainMsMax), next)
  }

  /** Calls the work until it stops or throws, or the lease is lost. */
  async #runAsLeader(lease: Lease): Promise<Outcome> {
    const grant = Lease.grantOf(lease)
    const minMs = this.#minMs ?? Math.floor(lease.ttlMs / 4)
    for (;;) {
      throwIfStopped(this.#deps, this.#signal)
      if (rejectsWork(grant.state)) await this.#afterDrains(lease, () => {})
      try {
        await lease.ensure(minMs, { signal: this.#signal })
      } catch (error) {
        return recover(error, true)
      }
      // No round may start once a handover or a shutdown has begun, which may have happened during that wait.
      if (lease.lost !== null || this.#signal.aborted || rejectsWork(grant.state)) continue
      let decision: unknown
      let roundSignal = this.#signal
      try {
        const countdown = this.#limit && new Countdown(this.#limit, [grant])
        const options = { signal: this.#signal, countdown, main: this.#work }
        decision = await runWork(this.#deps, [grant], options, (signal) => {
          roundSignal = signal
          return this.#runRound(lease, signal)
        })
      } catch (error) {
        return this.#workFailed(lease, error, roundSignal)
      }
      this.#failures = 0
      if (decision === 'stop') return await this.#afterDrains(lease, () => stepDown(lease))
      // Yield to the event loop between rounds.
      await new Promise<void>((resolve) => this.#deps.clocks.soon(resolve))
    }
  }

  /**
   * Logs the round's outcome. Throws if it outlasted `renewFor`: a leader whose rounds all give up on their signal would
   * keep the lease.
   */
  async #runRound(lease: Lease, signal: AbortSignal): Promise<unknown> {
    const outcomes = outcomesOf(Lease.grantOf(lease))
    const overran = (): boolean => hasTimedOut(signal) && signal.reason.token === lease.token
    try {
      const decision = await this.#work(lease, signal)
      if (overran() && decision !== 'stop') throw signal.reason
      if (decision === 'again' || decision === 'stop') outcomes?.succeeded()
      // After an abort, the loop decides what follows.
      else if (!signal.aborted)
        throw invalidArgument(`the work must return 'again' or 'stop', not ${describe(decision)}`)
      return decision
    } catch (error) {
      const handedOver = error instanceof LeaseholdError && this.#isFromHandover(lease, error)
      if (overran()) outcomes?.failed(TIMEOUT)
      else if (!isCausedByAbort(error, signal) && !handedOver)
        outcomes?.failed(causeOf(error, this.#deps.recordErrorMessages))
      throw error
    }
  }

  /** Work that stops because of its signal has not failed. A lost lease is reported, but needs no backoff. */
  #workFailed(lease: Lease, error: unknown, signal: AbortSignal): Outcome {
    const interrupted = isCausedByAbort(error, signal)
    const handedOver = error instanceof LeaseholdError && this.#isFromHandover(lease, error)
    if (this.#signal.aborted) {
      if (!interrupted && !handedOver) this.#report(error)
      throw abortedError(this.#signal, 'no')
    }
    if (handedOver) return LOST
    if (error instanceof LeaseLostError && error.token === lease.token) return recover(error, true)
    if (interrupted && (lease.lost !== null || wasGivenUp(signal.reason))) return LOST
    return { stop: false, failed: true, error }
  }

  /** During a handover, the work's signal aborts, and `run()` and `hold()` throw CLOSED. */
  #isFromHandover(lease: Lease, error: LeaseholdError): boolean {
    if (error instanceof LeaseLostError) return error.token === lease.token && wasGivenUp(error)
    const { lost } = Lease.handleOf(lease)
    return error.code === 'CLOSED' && (lost === null ? rejectsWork(Lease.grantOf(lease).state) : wasGivenUp(lost))
  }
}

/** Releases after 'stop'. The outcome has an error if the lease had ended before the work did. */
async function stepDown(lease: Lease): Promise<Outcome> {
  try {
    await lease.finish({ timeout: DISPOSE_MS })
    return STOP
  } catch (error) {
    return { ...STOP, error }
  }
}

/** Maps an error from acquiring or holding the lease to an outcome. Rethrows errors that are not retryable. */
function recover(error: unknown, held: boolean): Outcome {
  if (!(error instanceof LeaseholdError)) throw error
  if (error.code === 'LEASE_HELD' || error.code === 'STALE') return LOST
  if (error.code === 'LEASE_LOST') return held && !wasGivenUp(error) ? { ...LOST, error } : LOST
  if (error.retryable) return { stop: false, failed: true, error }
  throw error
}
