/**
 * The load balancer behind `Pool.route()`: chooses a worker of the tenant's shard, and retries on another.
 *
 * Invariants: every attempt goes to a worker that a lookup of the tenant's shard has just returned, and that is not
 * cordoned. No call uses a worker twice. Retry budgets and failures are kept per tenant, so that one tenant's errors
 * neither use up the retries of others nor steer them away from a worker.
 */

import { checkInteger, type Duration, durationText, LIMITS } from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { abortedError, brandError, checked, invalidArgument, LeaseholdError } from '../errors.js'
import { parseWaitMs } from '../rpc/call-options.js'
import type { RequestOptions } from '../rpc/request.js'
import { DEFAULT_RETRIES, RetryBudget, type RetrySettings } from '../rpc/retry-budget.js'
import type { Clocks } from '../time/clocks.js'
import { onAbort } from '../util/abort.js'
import { currentContext } from '../util/context.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { followAbort, retainWith } from './follow-abort.js'
import type { PoolShard, ShardOptions, ShardWorker } from './types.js'

const TENANTS_MAX = 10_000
/** The initial budget covers the calls that are in flight on a worker when it crashes. */
const RETRIES: RetrySettings = { ...DEFAULT_RETRIES, start: 20, max: 100, perSuccess: 0.2 }
/**
 * How long a tenant avoids a worker after a failure. A crashed worker is `up` until its TTL has passed, and has the
 * fewest calls in flight, so it would otherwise attract every first attempt and exhaust the budget.
 */
const AVOID_MS = 5_000

/** Options of `Pool.route()`. */
export interface RouteOptions extends Pick<ShardOptions, 'layer' | 'size'> {
  /** Aborts the current attempt, and rejects with `ABORTED`. Later, it aborts a response that is still streaming. */
  readonly signal?: AbortSignal | undefined
  /**
   * The limit for the lookup and all attempts together.
   * @defaultValue the client's `timeout` for the lookup, and no limit for attempts
   */
  readonly timeout?: Duration | undefined
  /**
   * The limit for each attempt. Without it, a call to a worker that hangs is never retried.
   * @defaultValue no limit
   */
  readonly attemptTimeout?: Duration | undefined
  /**
   * The most workers to try. Use 1 for a call that must not be repeated.
   * @defaultValue every worker of the shard
   */
  readonly attempts?: number | undefined
  /**
   * Whether another worker might succeed after this error. If not, `route()` rejects with the error itself. An attempt
   * that timed out has an error named `TimeoutError`.
   * @defaultValue every error is retried
   */
  readonly retryIf?: ((error: unknown, worker: ShardWorker) => boolean) | undefined
}

const OPTIONS: KnownOptions<RouteOptions> = {
  signal: true,
  timeout: true,
  attemptTimeout: true,
  attempts: true,
  retryIf: true,
  layer: true,
  size: true,
}

/** The second argument of a {@link RouteCall}. */
export interface RouteAttempt {
  /** Aborts if the attempt times out, or with the caller's signal. Only the latter applies once the call has returned. */
  readonly signal: AbortSignal
  /** 1 for the first attempt. */
  readonly attempt: number
}

/**
 * Sends one request to `worker`. It must throw if the worker failed, which `fetch` does not do for a 503. Otherwise, a
 * worker that fails quickly has the fewest calls in flight, and attracts the traffic.
 */
export type RouteCall<T> = (worker: ShardWorker, attempt: RouteAttempt) => Promise<T> | T

/** A failed attempt. */
export interface RouteFailure {
  /** The worker that was called. */
  readonly worker: ShardWorker
  /** What the call threw, or a `TimeoutError`. */
  readonly error: unknown
}

const DETAILS = {
  workers: 'every worker of its shard has failed or is cordoned',
  attempts: 'the attempts option allows no further retry',
  budget: 'its retry budget is used up',
  timeout: 'the timeout has passed',
} as const

/** `SHARD_UNAVAILABLE`: no worker of the tenant's shard served the call. `cause` is the last attempt's error. */
export class ShardUnavailableError extends LeaseholdError {
  override readonly name = 'ShardUnavailableError'
  /** What ran out. */
  readonly exhausted: 'workers' | 'attempts' | 'budget' | 'timeout'
  /** Every attempt, in order. Empty if the shard has no worker that may be used. */
  readonly failures: readonly RouteFailure[]

  constructor(
    pool: string,
    tenant: string,
    exhausted: ShardUnavailableError['exhausted'],
    failures: readonly RouteFailure[],
  ) {
    const causes = failures.map(
      ({ worker, error }) => `; ${worker.id}: ${error instanceof Error ? error.message : error}`,
    )
    const detail = `cannot route tenant ${JSON.stringify(tenant)} in pool ${pool}: ${DETAILS[exhausted]}${causes.join('')}`
    const executed = failures.length === 0 ? 'no' : 'unknown'
    super('SHARD_UNAVAILABLE', detail, { executed, cause: failures.at(-1)?.error })
    this.exhausted = exhausted
    this.failures = failures
  }
}
brandError(ShardUnavailableError, 'ShardUnavailableError')

export interface RouterDeps {
  readonly clocks: Clocks
  readonly timeoutMs: number
}

/** Resolves with the tenant's current shard, or null if it has none. Waits for the map if necessary. */
export type ShardLookup = (
  tenant: string,
  options: ShardOptions | undefined,
  wait: RequestOptions,
) => Promise<PoolShard | null>

interface TenantState {
  readonly budget: RetryBudget
  /** Rotates the choice among equally good workers. */
  turn: number
  /** The workers that failed recently, and until when they are avoided, on the monotonic clock. */
  avoided: readonly { readonly id: string; readonly untilMs: number }[]
}

export class Router {
  readonly #pool: string
  readonly #deps: () => RouterDeps
  readonly #lookup: ShardLookup
  /** Attempts in flight by worker id, for all tenants. Idle workers have no entry. */
  readonly #inFlight = new Map<string, number>()
  readonly #tenants = new LRUCache<string, TenantState>({ max: TENANTS_MAX })
  #tenantsSeen = 0

  constructor(pool: string, deps: () => RouterDeps, lookup: ShardLookup) {
    this.#pool = pool
    this.#deps = deps
    this.#lookup = lookup
  }

  async route<T>(tenant: string, call: RouteCall<T>, options: RouteOptions): Promise<T> {
    const deps = this.#deps()
    const { clocks } = deps
    const { attempts, timeoutMs, attemptTimeoutMs, shardOptions } = checkRoute(call, options)
    const { signal, retryIf } = options
    const untilMs = clocks.monotonicMs() + timeoutMs
    const failures: RouteFailure[] = []
    const unavailable = (exhausted: ShardUnavailableError['exhausted']) =>
      new ShardUnavailableError(this.#pool, tenant, exhausted, failures)
    for (let attempt = 1; ; attempt++) {
      const lookupMs =
        untilMs === Number.POSITIVE_INFINITY ? deps.timeoutMs : Math.max(0, untilMs - clocks.monotonicMs())
      const shard = await this.#lookup(tenant, shardOptions, { signal, timeoutMs: lookupMs })
      if (shard === null) throw unassignedError(this.#pool, tenant)
      if (signal?.aborted) throw abortedError(signal, attempt === 1 ? 'no' : 'unknown')
      const nowMs = clocks.monotonicMs()
      const state = this.#stateOf(tenant)
      const worker = this.#choose(shard.workers, state, failures, nowMs)
      if (worker === null) throw unavailable('workers')
      if (nowMs >= untilMs) throw unavailable('timeout')
      if (attempt > attempts) throw unavailable('attempts')
      if (attempt > 1 && !state.budget.spend(nowMs)) throw unavailable('budget')
      const controller = new AbortController()
      const context =
        signal === undefined ? { signal: controller.signal, attempt } : linkedAttempt(attempt, signal, controller)
      const run = async () => call(worker, context)
      const leftMs = untilMs - nowMs
      this.#addInFlight(worker.id, 1)
      try {
        const result = await runAttempt(clocks, run, controller, Math.min(attemptTimeoutMs, leftMs), signal)
        state.budget.success()
        if (signal !== undefined) retainWith(result, controller)
        return result
      } catch (error) {
        if (signal?.aborted) throw abortedError(signal, 'unknown')
        const failedMs = clocks.monotonicMs()
        const timedOut = controller.signal.aborted && leftMs <= attemptTimeoutMs
        if (!timedOut && retryIf !== undefined && !retryIf(error, worker)) throw error
        const others = state.avoided.filter(({ id, untilMs }) => id !== worker.id && untilMs > failedMs)
        state.avoided = [...others, { id: worker.id, untilMs: failedMs + AVOID_MS }]
        failures.push({ worker, error })
        if (timedOut) throw unavailable('timeout')
      } finally {
        this.#addInFlight(worker.id, -1)
      }
    }
  }

  /** Among the usable workers of the best rank, returns one with the fewest attempts in flight. */
  #choose(
    workers: readonly ShardWorker[],
    state: TenantState,
    failures: readonly RouteFailure[],
    nowMs: number,
  ): ShardWorker | null {
    let best: ShardWorker[] = []
    let bestRank = Number.POSITIVE_INFINITY
    let bestLoad = 0
    for (const worker of workers) {
      if (worker.state === 'cordoned' || failures.some((failure) => failure.worker.id === worker.id)) continue
      const avoided = state.avoided.some(({ id, untilMs }) => id === worker.id && untilMs > nowMs)
      const rank = (worker.state === 'up' ? 0 : 2) + (avoided ? 1 : 0)
      const load = this.#inFlight.get(worker.id) ?? 0
      const order = rank - bestRank || load - bestLoad
      if (order > 0) continue
      if (order < 0) best = []
      best.push(worker)
      bestRank = rank
      bestLoad = load
    }
    if (best.length === 0) return null
    // Retries do not take a turn, so that first attempts still visit every worker.
    return best[(failures.length === 0 ? state.turn++ : state.turn) % best.length]!
  }

  #stateOf(tenant: string): TenantState {
    let state = this.#tenants.get(tenant)
    if (state === undefined) {
      // The first turn varies, so that a tenant that is evicted between its calls does not always use one worker.
      state = { budget: new RetryBudget(RETRIES), turn: this.#tenantsSeen++, avoided: [] }
      this.#tenants.set(tenant, state)
    }
    return state
  }

  #addInFlight(id: string, change: 1 | -1): void {
    const count = (this.#inFlight.get(id) ?? 0) + change
    if (count === 0) this.#inFlight.delete(id)
    else this.#inFlight.set(id, count)
  }
}

function unassignedError(pool: string, tenant: string): LeaseholdError {
  const detail = `tenant ${JSON.stringify(tenant)} has no shard in the isolated pool ${pool}: call assign() first`
  return new LeaseholdError('SHARD_NOT_FOUND', detail, { executed: 'no' })
}

function checkRoute(call: unknown, options: RouteOptions) {
  if (typeof call !== 'function') throw invalidArgument('call must be a function, the second argument after tenant')
  checkOptionNames('route', options, OPTIONS)
  const { attempts = LIMITS.shardSizeMax, retryIf, layer, size } = options
  if (retryIf !== undefined && typeof retryIf !== 'function')
    throw invalidArgument(`retryIf must be a function, not ${String(retryIf)}`)
  const limitMs = (name: 'timeout' | 'attemptTimeout') => parseWaitMs(options[name] ?? Number.POSITIVE_INFINITY, name)
  if (limitMs('attemptTimeout') === 0) throw invalidArgument('attemptTimeout must be above 0; omit it for no limit')
  return checked(() => ({
    attempts: checkInteger(attempts, 'attempts', 1, LIMITS.shardSizeMax),
    timeoutMs: limitMs('timeout'),
    attemptTimeoutMs: limitMs('attemptTimeout'),
    shardOptions: layer === undefined && size === undefined ? undefined : { layer, size },
  }))
}

/** The link to the caller's signal is costly, so it is made only if the call reads its own. */
function linkedAttempt(attempt: number, caller: AbortSignal, controller: AbortController): RouteAttempt {
  let linked = false
  return {
    attempt,
    get signal() {
      if (!linked) followAbort(caller, controller)
      linked = true
      return controller.signal
    },
  }
}

/** Rejects as soon as the limit passes or the caller aborts, even if `run` ignores the controller's signal. */
export async function runAttempt<T>(
  clocks: Clocks,
  run: () => Promise<T>,
  controller: AbortController,
  limitMs: number,
  caller: AbortSignal | undefined,
): Promise<T> {
  const limited = limitMs !== Number.POSITIVE_INFINITY
  if (!limited && caller === undefined) return run()
  const context = currentContext()
  let abort!: (reason: unknown) => void
  const aborted = new Promise<never>((_, reject) => {
    abort = (reason) => {
      reject(reason)
      context.runInAsyncScope(() => controller.abort(reason))
    }
  })
  const timeOut = () => abort(new DOMException(`no result within ${durationText(Math.ceil(limitMs))}`, 'TimeoutError'))
  const timer = limited ? clocks.after(limitMs, timeOut) : null
  timer?.hold(true)
  const stopListening = onAbort(caller, () => abort(caller!.reason))
  try {
    return await Promise.race([aborted, run()])
  } finally {
    timer?.cancel()
    stopListening()
  }
}
