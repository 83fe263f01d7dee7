/**
 * Lets the event loop run between synchronous steps. Awaiting a resolved promise runs no timer and reads no socket, so a
 * loop of such steps and `ensure()` would complete no renewal, of its own lease or of any other.
 *
 * Invariants: a caller waits only if the event loop was blocked. Waiting for renewals takes at most a fifth of the time,
 * and 250 ms at once, so work continues while the cluster is unreachable.
 */

import type { Clocks } from '../time/clocks.js'
import type { Grant } from './grant.js'
import type { GrantTable } from './grant-table.js'
import type { PendingRenewal, RenewalStatus } from './renewal-status.js'

/** A tenth of the shortest TTL. */
const BLOCKED_MS = 10
/** Enough for a reconnect with TLS, which needs about ten event-loop iterations. */
const WAIT_MS_MAX = 250
/** The time that may be spent waiting for renewals, per millisecond not spent so. */
const WAIT_RATE = 1 / 4

export class EventLoopTurns {
  readonly #clocks: Clocks
  readonly #grants: GrantTable
  /** When the pending probe was scheduled. A probe is an immediate, which runs once the event loop does. */
  #probeMs: number | null = null
  /** The latest renewal that a caller had in flight. */
  #watched: PendingRenewal | null = null
  /** The renewal that was watched when the last probe ran, if it ran late. */
  #delayed: PendingRenewal | null = null
  #pause: Promise<void> | null = null
  /** Null while nobody waits, because a promise retains the async context that created it. */
  #lastTurn: Promise<void> | null = null
  #budgetMs = WAIT_MS_MAX
  #waitedUntilMs = 0

  constructor(clocks: Clocks, grants: GrantTable) {
    this.#clocks = clocks
    this.#grants = grants
  }

  /** Whether the event loop has not run for a while, or was blocked while the grant's renewal was in flight. */
  isBlocked(grant: Grant): boolean {
    const renewal = grant.renewals.inFlight
    if (renewal !== null) {
      if (renewal === this.#delayed) return true
      this.#watched = renewal
    }
    if (this.#probeMs !== null) return this.#clocks.monotonicMs() - this.#probeMs >= BLOCKED_MS
    this.#probe()
    return false
  }

  /** Runs the event loop, and lets the renewals in flight complete. `spareMs` is the validity that the caller can spare. */
  pause(spareMs: number): Promise<void> {
    if (this.#pause !== null) return this.#pause.then(() => this.next())
    this.#pause = this.#run(spareMs / 2)
    return this.#pause
  }

  /** Resolves for one caller in each iteration. Steps that started together would block for the sum of their durations. */
  next(): Promise<void> {
    const turn: Promise<void> = Promise.resolve(this.#lastTurn).then(async () => {
      await new Promise<void>((resolve) => this.#clocks.soon(resolve))
      if (this.#lastTurn === turn) this.#lastTurn = null
    })
    this.#lastTurn = turn
    return turn
  }

  async #run(limitMs: number): Promise<void> {
    // The first immediate may run in the current iteration, before any timer or socket.
    for (let turn = 0; turn < 2; turn++) await new Promise<void>((resolve) => this.#clocks.soon(resolve))
    const renewing = this.#grants.all().flatMap(({ renewals }) => (renewals.inFlight === null ? [] : [renewals]))
    if (renewing.length > 0) await this.#waitForRenewals(renewing, limitMs)
    this.#pause = null
    this.#delayed = null
    if (this.#probeMs === null) this.#probe()
  }

  async #waitForRenewals(renewing: readonly RenewalStatus[], limitMs: number): Promise<void> {
    const fromMs = this.#clocks.monotonicMs()
    const budgetMs = Math.min(WAIT_MS_MAX, this.#budgetMs + (fromMs - this.#waitedUntilMs) * WAIT_RATE)
    await new Promise<void>((resolve) => {
      const timer = this.#clocks.after(Math.min(budgetMs, limitMs), resolve)
      timer.hold(true)
      let pending = renewing.length
      const onEnded = (): void => {
        if (--pending > 0) return
        timer.cancel()
        resolve()
      }
      for (const renewals of renewing) renewals.onEnded = onEnded
    })
    for (const renewals of renewing) renewals.onEnded = null
    this.#waitedUntilMs = this.#clocks.monotonicMs()
    this.#budgetMs = Math.max(0, budgetMs - (this.#waitedUntilMs - fromMs))
  }

  #probe(): void {
    this.#probeMs = this.#clocks.monotonicMs()
    this.#clocks.soon(this.#probed)
  }

  readonly #probed = (): void => {
    this.#delayed = this.#clocks.monotonicMs() - this.#probeMs! >= BLOCKED_MS ? this.#watched : null
    this.#probeMs = null
  }
}
