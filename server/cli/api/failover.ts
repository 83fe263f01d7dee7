/**
 * Failover schedule for one request: decides which address to try next, and when. An unanswered attempt is hedged: the
 * next one starts while it stays open, and the first response wins. The caller supplies all I/O and the clock.
 */

/** The first hedge starts after this delay, or after a quarter of a shorter timeout. */
const HEDGE_MS = 1_000
/**
 * Cap on the doubling hedge delay. It is below `LIMITS.lostWaiterKeptMs`, so a waiting acquire is repeated before it
 * loses its place in the queue, even if its connection was dropped silently.
 */
const HEDGE_MS_MAX = 4_000
/** Maximum number of open attempts. Starting another closes the oldest. */
export const OPEN_MAX = 3
/**
 * Consecutive `retry` failures allowed at one address. More than one, because a load balancer may pick another member
 * each time.
 */
export const TRIES_MAX = 3
/** Backoff between the starts of attempts at an address that has failed. */
const BACKOFF_MS = { min: 100, max: 1_000 } as const

export interface Target {
  readonly url: string
  /** One of the addresses of the URL's host; null until the host is resolved. */
  address: string | null
}

/**
 * What a failed attempt means for the request:
 *
 *   final      it is the result
 *   skip       try the other addresses, but not this one again
 *   retry      try the other addresses, and this one up to `TRIES_MAX` times
 *   transient  try all addresses until the timeout
 */
export type Verdict = 'final' | 'skip' | 'retry' | 'transient'

export interface Attempt {
  readonly target: Target
  /** Aborted once the attempt's result is no longer needed. */
  readonly signal: AbortSignal
  /** Reports the addresses of the target's host: this attempt takes the first, and the others become targets. */
  resolved(addresses: readonly string[]): void
  /**
   * Call before sending a request that must not be sent twice. Closes the other attempts, and starts no new one unless
   * this one fails.
   */
  commit(): void
}

export interface FailoverClock {
  monotonicMs(): number
  /** Returns a function that cancels the timer. */
  after(delayMs: number, task: () => void): () => void
}

export interface FailoverPlan<T> {
  /** In order of preference; at least one. */
  readonly urls: readonly string[]
  readonly timeoutMs: number
  /** How long the server may hold the request, on top of the timeout. */
  readonly waitMs: number
  readonly signal: AbortSignal
  readonly clock: FailoverClock
  attempt(attempt: Attempt): Promise<T>
  /** Classifies a failure. `retryAfterMs` is the minimum backoff that the server requested. */
  classify(error: unknown, attempt: Attempt): { readonly verdict: Verdict; readonly retryAfterMs?: number }
  /** The error if there is no result: all addresses failed, the time is up, or the signal aborted. */
  giveUp(open: readonly Attempt[]): Error
}

interface Candidate extends Target {
  failures: number
  excluded: boolean
  notBeforeMs: number
}

interface OpenAttempt extends Attempt {
  readonly target: Candidate
  readonly startedMs: number
  readonly controller: AbortController
}

/** Resolves with the first result of an attempt. Rejects with a `final` failure, or with `plan.giveUp()`. */
export function failover<T>(plan: FailoverPlan<T>): Promise<T> {
  return new Promise((resolve, reject) => new Failover(plan, resolve, reject).start())
}

class Failover<T> {
  readonly #plan: FailoverPlan<T>
  readonly #resolve: (value: T) => void
  readonly #reject: (error: unknown) => void
  readonly #candidates: Candidate[]
  /** Oldest first. */
  #open: OpenAttempt[] = []
  #latest: OpenAttempt | null = null
  #hedgeMs: number
  /** Failures are retried until this time. */
  #retryUntilMs: number
  #cancelNext = (): void => {}
  #cancelDeadline = (): void => {}

  constructor(plan: FailoverPlan<T>, resolve: (value: T) => void, reject: (error: unknown) => void) {
    this.#plan = plan
    this.#resolve = resolve
    this.#reject = reject
    this.#candidates = plan.urls.map((url) => newCandidate(url, null))
    this.#hedgeMs = Math.min(HEDGE_MS, plan.timeoutMs / 4)
    this.#retryUntilMs = plan.clock.monotonicMs() + plan.timeoutMs
  }

  start(): void {
    const { clock, signal, timeoutMs, waitMs } = this.#plan
    if (signal.aborted) {
      this.#giveUp()
      return
    }
    signal.addEventListener('abort', this.#giveUp)
    this.#cancelDeadline = clock.after(timeoutMs + waitMs, this.#giveUp)
    this.#next()
  }

  /** Schedules the next attempt at the address with the fewest open ones, in round-robin order. */
  #next(): void {
    const { clock } = this.#plan
    const at = this.#latest === null ? 0 : this.#candidates.indexOf(this.#latest.target) + 1
    const openAt = (target: Candidate) => this.#open.filter((attempt) => attempt.target === target).length
    const [target] = [...this.#candidates.slice(at), ...this.#candidates.slice(0, at)]
      .filter(({ excluded, notBeforeMs }) => !excluded && notBeforeMs < this.#retryUntilMs)
      .sort((a, b) => openAt(a) - openAt(b))
    this.#cancelNext()
    if (target === undefined && this.#open.length === 0) this.#giveUp()
    else if (target === undefined) this.#cancelNext = clock.after(this.#hedgeMs, this.#hedge)
    else if (target.notBeforeMs <= clock.monotonicMs()) this.#start(target)
    else this.#cancelNext = clock.after(target.notBeforeMs - clock.monotonicMs(), () => this.#start(target))
  }

  #start(target: Candidate): void {
    const { clock } = this.#plan
    const controller = new AbortController()
    const attempt: OpenAttempt = {
      target,
      controller,
      signal: controller.signal,
      startedMs: clock.monotonicMs(),
      resolved: (addresses) => this.#resolved(target, addresses),
      commit: () => {
        controller.signal.throwIfAborted()
        this.#cancelNext()
        this.#closeAllBut(attempt)
        this.#latest = attempt
      },
    }
    if (this.#open.length === OPEN_MAX) this.#open.shift()?.controller.abort()
    this.#open.push(attempt)
    this.#latest = attempt
    this.#cancelNext = clock.after(this.#hedgeMs, this.#hedge)
    this.#plan.attempt(attempt).then(
      (value) => {
        if (controller.signal.aborted) return
        this.#end(attempt)
        this.#resolve(value)
      },
      (error: unknown) => {
        if (!controller.signal.aborted) this.#failed(attempt, error)
      },
    )
  }

  /** An attempt is still open, so earlier failures no longer count: a long wait outlives restarts and elections. */
  readonly #hedge = (): void => {
    this.#hedgeMs = Math.min(2 * this.#hedgeMs, HEDGE_MS_MAX)
    this.#retryUntilMs = this.#plan.clock.monotonicMs() + this.#plan.timeoutMs
    for (const target of this.#candidates) Object.assign(target, { failures: 0, excluded: false })
    this.#next()
  }

  #failed(attempt: OpenAttempt, error: unknown): void {
    const { verdict, retryAfterMs = 0 } = this.#plan.classify(error, attempt)
    this.#open = this.#open.filter((other) => other !== attempt)
    attempt.controller.abort()
    if (verdict === 'final') {
      this.#end(null)
      this.#reject(error)
      return
    }
    const { target, startedMs } = attempt
    const nowMs = this.#plan.clock.monotonicMs()
    // A connection that lasted this long was probably cut by a proxy's idle timeout, not by a bad member.
    if (verdict === 'retry' && nowMs - startedMs >= BACKOFF_MS.max / 2) {
      target.failures = 0
      this.#retryUntilMs = nowMs + this.#plan.timeoutMs
    }
    const backoffMs = Math.min(BACKOFF_MS.min * 2 ** target.failures++, BACKOFF_MS.max)
    target.notBeforeMs = Math.max(startedMs + backoffMs, nowMs + Math.min(retryAfterMs, BACKOFF_MS.max))
    target.excluded = verdict === 'skip' || (verdict === 'retry' && target.failures >= TRIES_MAX)
    // An older attempt has a successor already.
    if (attempt === this.#latest || this.#open.length === 0) this.#next()
  }

  #resolved(target: Candidate, [first, ...others]: readonly string[]): void {
    if (target.address !== null || first === undefined) return
    target.address = first
    const siblings = others.map((address) => newCandidate(target.url, address))
    this.#candidates.splice(this.#candidates.indexOf(target) + 1, 0, ...siblings)
  }

  readonly #giveUp = (): void => {
    const error = this.#plan.giveUp(this.#open)
    this.#end(null)
    this.#reject(error)
  }

  #end(winner: OpenAttempt | null): void {
    this.#cancelNext()
    this.#cancelDeadline()
    this.#plan.signal.removeEventListener('abort', this.#giveUp)
    this.#closeAllBut(winner)
  }

  #closeAllBut(kept: OpenAttempt | null): void {
    for (const attempt of this.#open) if (attempt !== kept) attempt.controller.abort()
    this.#open = kept === null ? [] : [kept]
  }
}

function newCandidate(url: string, address: string | null): Candidate {
  return { url, address, failures: 0, excluded: false, notBeforeMs: Number.NEGATIVE_INFINITY }
}
