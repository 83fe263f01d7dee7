/** The public `Quota` handle. It validates arguments, and passes takes to local-quota.ts or, with a key, key-queues.ts. */

import { checkCost, checkQuotaKey, type Duration, TAKE } from '@leasehold/protocol'
import { abortedError, checked, closedError, invalidArgument } from '../errors.js'
import { parseCallOptions, parseWaitMs, WAIT_OPTIONS } from '../rpc/call-options.js'
import type { WaitOptions } from '../types.js'
import { unambiguousMs } from '../util/units.js'
import type { KnownOptions } from '../util/unknown-options.js'
import { adjustInBackground } from './corrections.js'
import { INTERNALS, type QuotaInternals, UNRESOLVED } from './internals.js'
import { adjustKey } from './key-adjustments.js'
import { KeyQueues } from './key-queues.js'
import { sendTake } from './key-requests.js'
import { LocalQuota } from './local-quota.js'
import { type QuotaDeps, QuotaState } from './quota-state.js'
import { Reservation, reserve } from './reservation.js'
import { exceededError } from './results.js'
import { parseSuspensionMs, suspend } from './suspension.js'
import { FOLLOWED, followedWithin } from './take-call.js'
import { traceTake } from './take-events.js'
import type { QuotaCounts, ReserveOptions, Taken, TakeOptions, TryTakeResult } from './types.js'

const OPTIONS: KnownOptions<TakeOptions> = { ...WAIT_OPTIONS, upTo: true, key: true, plan: true }
/** Allowances ignore a settle for a window that they do not have. */
const LONG_AGO_MS = 1

/**
 * A quota that this process takes from locally, as returned by `client.quota()`. It prefetches tokens from the cluster
 * as they are used, so most takes need no I/O. A per-key quota has no local tokens: a member decides each take.
 */
export class Quota implements AsyncDisposable {
  /** The name of the quota. */
  readonly name: string
  /** Counts the takes that were admitted without tokens, because of `shadow` or `whenUnavailable: 'allow'`. */
  readonly counts: QuotaCounts
  /** Internal. */
  readonly [INTERNALS]: QuotaInternals
  readonly #keys: KeyQueues
  readonly #deps: QuotaDeps
  readonly #state: QuotaState
  readonly #local: LocalQuota

  /** Internal. Use `client.quota()`. */
  constructor(deps: QuotaDeps, name: string) {
    this.#deps = deps
    this.#state = new QuotaState(deps, name)
    this.#local = new LocalQuota(this.#state)
    this.name = name
    this.counts = this.#state.counts
    this.#keys = new KeyQueues(deps, name, this.#state.pause)
    this[INTERNALS] = {
      keys: this.#keys,
      paused: (pausedMs) => this.#local.paused(pausedMs),
      connectionLost: () => this.#local.connectionLost(),
      connectedDuringPause: () => this.#local.connectedDuringPause(),
      reservationOf: (key, admission, plan) => new Reservation(deps, name, key, admission, plan),
      refund: (adjustment) => adjustInBackground(deps, { quota: name, ...adjustment }),
      clocks: deps.clocks,
      admitBeforeWait: (key, cost, waitMs, { plan, [UNRESOLVED]: unresolved, ...options }) => {
        const callOptions = { ...parseCallOptions(deps, 'admit', options), isPatient: true }
        const extras = { ...followedWithin(waitMs), unresolved }
        const run = () => sendTake(deps, TAKE.all, [{ quota: name, key, cost, plan }], callOptions, extras)
        const take = { method: 'admit', quota: name, key, tokens: cost } as const
        return deps.stats.takes.hasSubscribers ? traceTake(deps.stats, take, run) : run()
      },
      breaker: deps.breaker,
      refusal: () => deps.connections.refusal,
      drawError: () => this.#local.drawError,
      check: async (key, cost, plan, timeoutMs) =>
        sendTake(deps, TAKE.check, [{ quota: name, key, cost, plan }], { timeoutMs, isPatient: true }, FOLLOWED),
      tryBeforeTake: (tokens) => this.#state.reporter.takes.withoutDenials(() => this.tryTake(tokens)),
      adjust: async (key, tokens) =>
        adjustKey(deps, { quota: name, key, tokens, takenAtMs: LONG_AGO_MS }, { timeoutMs: deps.timeoutMs }),
    }
  }

  /**
   * Takes tokens if they are on hand. Never waits for I/O, and starts a prefetch if they run low. The first call
   * returns `cold`, because nothing has been drawn yet; use {@link Quota.take} if that matters.
   *
   * @param tokens - The cost, a positive integer, 1 by default.
   * @throws {@link NeverAdmittedError} if `tokens` exceeds the burst.
   * @throws {@link LeaseholdError} if the last draw failed with an error that is not retryable, such as `FORBIDDEN`.
   * @example
   * ```ts
   * const result = quota.tryTake()
   * if (!result.ok) console.log(result.reason, result.retryAfterMs)
   * ```
   */
  tryTake(tokens = 1): TryTakeResult {
    return this.#deps.stats.takes.hasSubscribers ? this.#tracedTryTake(tokens) : this.#local.tryTake(tokens)
  }

  #tracedTryTake(tokens: number): TryTakeResult {
    const take = { method: 'tryTake', quota: this.name, tokens } as const
    return traceTake(this.#deps.stats, take, () => this.#local.tryTake(tokens))
  }

  /**
   * Takes tokens, waiting for them in arrival order for up to `timeout`. With `key`, takes from that key of a per-key
   * quota; each key has its own queue. With `timeout: Infinity`, waits through outages until `signal` or `close()`.
   *
   * @param tokens - The cost, a positive integer, 1 by default.
   * @throws {@link LeaseholdError} `QUOTA_EXCEEDED` as soon as it is certain that the tokens will not arrive in time,
   * `QUOTA_NOT_FOUND`, `UNREACHABLE` if no member replies in time, or `LIMIT_REACHED` if 65,536 takes are waiting, or
   * 10,000 for the key.
   * @throws {@link NeverAdmittedError} if `tokens` exceeds the burst.
   * @example
   * ```ts
   * await quota.take(5, { timeout: '2s' })
   * await doWork()
   * ```
   */
  take(tokens = 1, options: TakeOptions = {}): Promise<Taken> {
    return this.#deps.stats.takes.hasSubscribers ? this.#tracedTake(tokens, options) : this.#take(tokens, options)
  }

  #tracedTake(tokens: number, options: TakeOptions): Promise<Taken> {
    const take = { method: 'take', quota: this.name, key: options?.key ?? undefined, tokens } as const
    return traceTake(this.#deps.stats, take, () => this.#take(tokens, options))
  }

  async #take(tokens: number, options: TakeOptions): Promise<Taken> {
    const callOptions = parseCallOptions(this.#deps, 'take', options, OPTIONS, parseWaitMs)
    const { signal } = callOptions
    const { upTo = false, key, plan } = options
    checked(() => checkCost(tokens, 'tokens'))
    if (signal?.aborted) throw abortedError(signal, 'no')
    if (this.#state.closed) throw closedError('no')
    if (key !== undefined && key !== null) {
      const admission = await this.#keys.take(key, { tokens, upTo, plan }, callOptions)
      if (!admission.admitted) throw exceededError(this.name, admission.retryAfterMs, admission)
      return { taken: admission.taken, how: admission.how }
    }
    if (plan !== undefined) throw invalidArgument(`plan ${plan} needs a key: call take(${tokens}, { key, plan })`)
    return this.#local.take(tokens, upTo, callOptions)
  }

  /**
   * Takes an estimated cost from one key of a per-key quota, for work whose real cost is known only afterwards. Costs
   * one round trip. Call {@link Reservation.settle} when the work is done. Until then, `listUsage()` shows the tokens
   * as `reserved`. If the process crashes, the estimate is returned to the key's allowances when its `ttl` ends.
   *
   * @throws {@link LeaseholdError} `QUOTA_EXCEEDED` if the key has too few tokens, or `QUOTA_NOT_FOUND`.
   * @throws {@link NeverAdmittedError} if `tokens` exceeds the burst.
   * @example
   * ```ts
   * const reservation = await client.quota('llm/tokens').reserve(4_000, { key: 'customer-42' })
   * await doWork()
   * await reservation.settle(1_250)
   * ```
   */
  async reserve(tokens: number, options: ReserveOptions): Promise<Reservation> {
    const { stats } = this.#deps
    const run = () => reserve(this.#deps, this.name, tokens, options)
    if (!stats.takes.hasSubscribers) return run()
    return traceTake(stats, { method: 'reserve', quota: this.name, key: options?.key, tokens }, run)
  }

  /**
   * Rejects all takes from this quota and its descendants for `duration`, at most 31 days. This handle stops at once,
   * and other connected clients within a second. It never shortens a pause, so 0 does nothing.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`. After any error from the cluster, this handle stays paused until a
   * member reports that the quota is not.
   * @example
   * ```ts
   * await quota.pause('30s') // the upstream sent Retry-After: 30
   * ```
   */
  async pause(duration: Duration, options: WaitOptions = {}): Promise<void> {
    const callOptions = parseCallOptions(this.#deps, 'pause', options)
    const ms = parseSuspensionMs(duration)
    if (callOptions.signal?.aborted) throw abortedError(callOptions.signal, 'no')
    if (ms === 0) return
    const { clocks } = this.#deps
    this.#state.pause.requested(ms, clocks.monotonicMs())
    this.#local.paused(this.#state.pause.leftMs(clocks.monotonicMs()))
    this.#keys.wake()
    let leftMs: number | undefined
    try {
      leftMs = await suspend(this.#deps, this.name, null, ms, callOptions)
    } finally {
      leftMs ??= this.#state.pause.leftMs(clocks.monotonicMs())
      this.#state.pause.requestEnded()
      this.#local.paused(leftMs)
      this.#keys.wake()
    }
  }

  /**
   * Ends this quota's pause, if it has one. An ancestor's pause still applies.
   *
   * @throws {@link LeaseholdError} as {@link Quota.pause} does.
   */
  async resume(options: WaitOptions = {}): Promise<void> {
    await suspend(this.#deps, this.name, null, 0, parseCallOptions(this.#deps, 'resume', options))
    this.#local.paused(0)
    this.#keys.wake()
  }

  /**
   * Rejects all takes for one key of a per-key quota for `duration`, at most 31 days. Unlike the key's bucket, a block
   * is durable. It never shortens a block, so 0 does nothing. A number that looks like seconds, such as 900, is
   * refused: write `'15m'`.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`, or `LIMIT_REACHED` if 100,000 keys are blocked.
   * @example
   * ```ts
   * await client.quota('logins').block('alice', '15m')
   * ```
   */
  async block(key: string, duration: Duration, options: WaitOptions = {}): Promise<void> {
    const callOptions = parseCallOptions(this.#deps, 'block', options)
    const ms = parseSuspensionMs(unambiguousMs(duration, 'duration'))
    checked(() => checkQuotaKey(key))
    if (ms === 0) return
    await suspend(this.#deps, this.name, key, ms, callOptions)
    this.#keys.wake(key)
  }

  /**
   * Ends a key's block, if it has one. Its bucket is unchanged; `client.resetKey()` refills that.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`.
   */
  async unblock(key: string, options: WaitOptions = {}): Promise<void> {
    const callOptions = parseCallOptions(this.#deps, 'unblock', options)
    checked(() => checkQuotaKey(key))
    await suspend(this.#deps, this.name, key, 0, callOptions)
    this.#keys.wake(key)
  }

  /** The number of tokens on hand in this process. Does no I/O. */
  peek(): number {
    return this.#state.peek()
  }

  /**
   * Makes tokens that were taken but not used available again. Call it promptly: usage is reported to the cluster
   * within 250 ms, and reported tokens cannot be given back.
   *
   * @returns The number of tokens restored.
   */
  giveBack(tokens: number): number {
    checked(() => checkCost(tokens, 'tokens'))
    return this.#local.giveBack(tokens)
  }

  /**
   * Fails waiting takes with `CLOSED`, and returns unused tokens to the cluster. Waits briefly for that, and never
   * throws. Safe to call twice. `client.quota()` reopens the quota.
   */
  async close(): Promise<void> {
    if (this.#state.closed) return
    this.#state.closed = true
    this.#keys.close()
    await this.#local.close()
  }

  /** Internal: reopens a closed quota. `client.quota()` calls this. */
  reopen(): void {
    this.#state.closed = false
  }

  /** Same as {@link Quota.close}. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}
