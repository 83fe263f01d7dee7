/**
 * Leading: wait for the lease, do the work while it is held, step down when the work says so or throws, and begin again
 * when the lease is lost. The lease is renewed between two calls of the work, and by the work itself; never beside it.
 * Nothing that goes wrong is kept to itself, and nothing goes round without a pause but work that wants to.
 */

import { type Duration, durationMs, LIMITS } from '@leasehold/protocol/core'
import { abortedError, checked, LeaseholdError, LeaseLostError } from '../errors.js'
import type { Session } from '../rpc/session.js'
import { type SleepDeps, sleep, throwIfStopped } from '../time/sleep.js'
import type { AcquireOptions, LeadDecision } from '../types.js'
import { jitter } from '../util/backoff.js'
import type { ActiveWork } from './active-work.js'
import { DISPOSE_MS, type Lease } from './lease.js'
import { runWithLease } from './with-lease.js'

/**
 * What a leader does: called with the lease while it is held, again and again. The signal fires when the lease is lost, and when
 * the one that lead() was given does: work that takes long should heed it.
 */
export type Work = (lease: Lease, signal: AbortSignal) => Promise<LeadDecision>

const BACKOFF_BASE_MS = 500
const BACKOFF_MAX_MS = 30_000
/** From one candidacy to the next, where the first one came to nothing at once; and between two calls of work that does not say what it wants. */
const INTERVAL_MS = 1_000

export interface LeadOptions extends AcquireOptions {
  /** What must be left of the lease before the work is called (again). A quarter of the ttl by default. */
  readonly min?: Duration | undefined
  /**
   * Hears what the work threw, what kept from acquiring, and of a lease that was lost while the work went on. Without it, these are process
   * warnings. What it throws ends the leading.
   */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** How a candidacy ended. `failed`: the next one comes after a growing pause. */
interface Outcome {
  readonly stop: boolean
  readonly failed: boolean
  /** What nobody has been told yet. */
  readonly error: unknown
}

const LOST: Outcome = { stop: false, failed: false, error: null }
const STOP: Outcome = { stop: true, failed: false, error: null }

export interface LeadDeps extends SleepDeps {
  readonly session: Pick<Session, 'seed'>
  readonly activeWork: ActiveWork
  readonly warn: (detail: string) => void
}

/**
 * Resolves when the work says 'stop'; rejects with ABORTED when the signal fires, and with what no waiting can mend.
 */
export class LeaderLoop {
  readonly #deps: LeadDeps
  readonly #name: string
  readonly #acquire: () => Promise<Lease>
  readonly #signal: AbortSignal | undefined
  readonly #minMs: number | null
  readonly #onError: (error: unknown) => void
  readonly #work: Work
  /** Candidacies that failed since the work last came to its end. */
  #failures = 0
  #warnedOfDecision = false

  constructor(
    deps: LeadDeps,
    name: string,
    acquire: (options: AcquireOptions) => Promise<Lease>,
    { min, onError, ...options }: LeadOptions,
    work: Work,
  ) {
    this.#deps = deps
    this.#name = name
    this.#acquire = () => acquire({ ...options, wait: options.wait ?? LIMITS.waitMsMax })
    this.#signal = options.signal
    this.#minMs = min === undefined ? null : checked(() => durationMs(min, 'min'))
    this.#onError = onError ?? ((error) => deps.warn(`leading ${name}: ${formatError(error)}`))
    this.#work = work
  }

  async run(): Promise<void> {
    const { clocks, session } = this.#deps
    for (let round = 1; ; round++) {
      const fromMs = clocks.monotonicMs()
      const { stop, failed, error } = await this.#campaign()
      if (error !== null) this.#onError(error)
      if (stop) return
      const roll = jitter(session.seed, round, this.#failures)
      if (failed)
        await sleep(
          this.#deps,
          roll * Math.min(BACKOFF_MAX_MS, BACKOFF_BASE_MS * 2 ** Math.min(this.#failures++, 16)),
          this.#signal,
        )
      else await sleep(this.#deps, fromMs + INTERVAL_MS * (1 - roll / 2) - clocks.monotonicMs(), this.#signal)
    }
  }

  /** One try to be elected and, that done, one term of office. */
  async #campaign(): Promise<Outcome> {
    throwIfStopped(this.#deps, this.#signal)
    let lease: Lease
    try {
      lease = await this.#acquire()
    } catch (error) {
      return recover(error, false)
    }
    let outcome: Outcome | undefined
    try {
      outcome = await this.#runAsLeader(lease)
      return outcome
    } finally {
      // On 'stop', finish() has already waited for the release.
      if (outcome?.stop !== true) await lease[Symbol.asyncDispose]()
    }
  }

  /** Until the work stops, throws, or the lease is lost. */
  async #runAsLeader(lease: Lease): Promise<Outcome> {
    const minMs = this.#minMs ?? Math.floor(lease.ttlMs / 4)
    for (;;) {
      throwIfStopped(this.#deps, this.#signal)
      try {
        await lease.ensure(minMs, { signal: this.#signal })
      } catch (error) {
        return recover(error, true)
      }
      let decision: unknown
      try {
        decision = await runWithLease(this.#deps.activeWork, lease, this.#signal, this.#work)
      } catch (error) {
        return this.#workFailed(lease, error)
      }
      this.#failures = 0
      if (decision === 'stop') return await stepDown(lease)
      if (decision === 'again')
        await new Promise<void>((resolve) => this.#deps.clocks.soon(resolve)) // others have their turn
      else await this.#invalidDecision(decision, lease)
    }
  }

  /** Work that stops because of the caller's signal has not failed. A lost lease is reported, but needs no backoff. */
  #workFailed(lease: Lease, error: unknown): Outcome {
    const interrupted = error instanceof Error && (error.name === 'AbortError' || error.cause instanceof LeaseLostError)
    if (this.#signal?.aborted) {
      if (!interrupted && error !== this.#signal.reason) this.#onError(error)
      throw abortedError(this.#signal, 'no')
    }
    if (error instanceof LeaseLostError && error.token === lease.token) return recover(error, true)
    if (interrupted && lease.lost !== null) return recover(lease.lostSignal().reason, true)
    return { stop: false, failed: true, error }
  }

  /** Work that forgot to return a verdict is called again, but not in a tight loop, and not in silence. */
  async #invalidDecision(decision: unknown, lease: Lease): Promise<void> {
    if (!this.#warnedOfDecision) {
      const detail = `leading ${this.#name}: the work must return 'again' or 'stop', not ${String(decision)}: it is called again after a pause`
      this.#deps.warn(detail)
    }
    this.#warnedOfDecision = true
    await sleep(this.#deps, Math.min(INTERVAL_MS, lease.ttlMs / 4), this.#signal)
  }
}

/** The work has said 'stop': it is told of where it worked on without the lease. */
async function stepDown(lease: Lease): Promise<Outcome> {
  try {
    await lease.finish({ timeout: DISPOSE_MS })
    return STOP
  } catch (error) {
    return { ...STOP, error }
  }
}

/** What comes of a lease that could not be had or kept; throws what no waiting can mend. */
function recover(error: unknown, held: boolean): Outcome {
  if (!(error instanceof LeaseholdError)) throw error
  if (error.code === 'LEASE_HELD') return LOST
  if (error.code === 'LEASE_LOST') return held && !wasGivenUp(error) ? { ...LOST, error } : LOST
  if (error.retryable) return { stop: false, failed: true, error }
  throw error
}

/** Work may pass the lease on, or give it back, and want to lead again. */
const wasGivenUp = (error: LeaseholdError) =>
  error instanceof LeaseLostError && (error.reason === 'released' || error.reason === 'transferred')

const formatError = (error: unknown): string =>
  error instanceof Error ? (error.stack ?? error.message) : String(error)
