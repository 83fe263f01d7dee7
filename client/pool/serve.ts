/**
 * The worker's loop behind `Pool.serve()`: join, call the work repeatedly, and shut down without failing a request.
 *
 * Invariants: only progress of the work checks in or rejoins, never a timer. A rejoin never takes the id from another
 * process. A failure of the work or of the health check is never reported to the cluster as a clean leave.
 */

import {
  checkBoolean,
  type Duration,
  describe,
  durationMs,
  durationText,
  LIMITS,
  type LossReason,
  WORKER_OPS,
  type WorkerExit,
} from '@leasehold/protocol'
import { checked, closedError, invalidArgument, LeaseHeldError, LeaseholdError, LeaseLostError } from '../errors.js'
import { DISPOSE_MS } from '../lease/release.js'
import type { Loop } from '../lease/shutdown.js'
import { ErrorReporter, isCausedByAbort } from '../lease/work-errors.js'
import { grantError, ignore, sendRequest } from '../rpc/request.js'
import { sleep } from '../time/sleep.js'
import { onAbort } from '../util/abort.js'
import { backoffMs } from '../util/backoff.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { runAttempt } from './router.js'
import type { JoinOptions } from './types.js'
import { JOIN_OPTIONS, PoolWorker, type PoolWorkerDeps } from './worker.js'
import { JOIN, LEAVE } from './worker-requests.js'

/** Members push worker states every second. */
const GRACE_MS_DEFAULT = 3_000
/** With the grace period, this fits in the 30 s that Kubernetes allows a pod by default. */
const DRAIN_MS_DEFAULT = 20_000
const IDLE_MS_MAX = 1_000
const HEALTH_EVERY_MS = 1_000
const HEALTH_TIMEOUT_MS_DEFAULT = 5_000
const BACKOFF_BASE_MS = 250
const BACKOFF_MAX_MS = 2_000
/** The losses that nobody decided on. After any other, the id belongs to someone else or to no one. */
const RECOVERABLE: ReadonlySet<LossReason> = new Set(['expired', 'unreachable', 'suspended'])

/** What follows a round of {@link ServeWork}: another at once, another after a pause of at most 1 s, or shutdown. */
export type ServeDecision = 'again' | 'idle' | 'stop'

/** The worker as its work sees it. Unlike a `PoolWorker`, it lasts across rejoins. */
export interface ServingWorker {
  /** The worker's ID. */
  readonly id: string
  /** The fencing token of the latest join. */
  readonly token: number
  /** Reports progress during a round that may take longer than a third of the TTL. Never throws. */
  checkIn(): void
  /** Like `checkIn()`, for use between synchronous steps: it also lets the event loop run. Never rejects. */
  ensure(): Promise<void>
}

/**
 * One round of a worker's work, such as one job. Each return counts as progress. `signal` aborts at
 * shutdown, once routers have stopped sending. It does not abort when the cluster is unreachable.
 */
export type ServeWork = (worker: ServingWorker, signal: AbortSignal) => Promise<ServeDecision> | ServeDecision

/** Options of `Pool.serve()`. `takeover` applies only to the first join. */
export interface ServeOptions extends JoinOptions {
  /** Aborting it starts the shutdown, like `'stop'` or `close({ drain })`. */
  readonly signal?: AbortSignal | undefined
  /**
   * How long to wait if another process has the id, such as this worker's predecessor after a crash.
   * @defaultValue twice `ttl`, plus 1 s
   */
  readonly wait?: Duration | undefined
  /**
   * At shutdown, stays in its shards as `down`, so that a restart within the pool's `forgetMs` keeps its tenants. This
   * also applies if `close()` makes it leave.
   * @defaultValue `false`
   */
  readonly keepPlace?: boolean | undefined
  /**
   * How long the work continues after the worker has left, while routers learn of it. Then the work's signal aborts,
   * and `drain` is called.
   * @defaultValue `'3s'`
   */
  readonly grace?: Duration | undefined
  /** Called after the grace period, to finish requests in flight, for example by closing a server. */
  readonly drain?: (() => unknown) | undefined
  /**
   * How long to wait for `drain` and the last round of the work.
   * @defaultValue `'20s'`
   */
  readonly drainTimeout?: Duration | undefined
  /**
   * A health check, called before the first join and then every second. If it throws, returns false or times out, the
   * worker is marked down and starts no new round, while work in flight finishes. It rejoins once a check passes.
   */
  readonly health?: ((signal: AbortSignal) => unknown) | undefined
  /**
   * The limit for each health check, after which its signal aborts.
   * @defaultValue `'5s'`
   */
  readonly healthTimeout?: Duration | undefined
  /**
   * Receives the errors that `serve()` continues after: a lost membership, a failed join, leave or health check, and a
   * drain that timed out. If it throws or rejects, that counts as a failure of the work.
   * @defaultValue emits a process warning
   */
  readonly onError?: ((error: unknown) => void) | undefined
}

const OPTIONS: KnownOptions<ServeOptions> = {
  ...JOIN_OPTIONS,
  keepPlace: true,
  grace: true,
  drain: true,
  drainTimeout: true,
  health: true,
  healthTimeout: true,
  onError: true,
}

/** Why the loop ends: it was asked to, it cannot have the id, or the work failed. */
type Ending = { readonly kind: 'stopped' } | { readonly kind: 'excluded' | 'crashed'; readonly error: unknown }

export interface ServeTarget {
  readonly deps: () => PoolWorkerDeps
  readonly pool: string
  readonly id: string
  readonly join: (options: JoinOptions, exit: WorkerExit) => Promise<PoolWorker>
}

export class WorkerLoop implements Loop {
  readonly #target: ServeTarget
  readonly #work: ServeWork
  readonly #options: ReturnType<typeof checkServe>
  readonly #errors: ErrorReporter<[error: unknown]>
  /** The latest membership, possibly lost. Null before the first join. */
  #worker: PoolWorker | null = null
  /** The join in flight. It never rejects. */
  #joining: Promise<void> | null = null
  #joinFailures = 0
  #joinNotBeforeMs = 0
  /** When joins began to find the id taken, on the monotonic clock. */
  #heldSinceMs: number | null = null
  /** A join had an unknown outcome, so a newer token on the id may be this loop's own. */
  #mayHaveJoined = false
  /** The token of the latest join, including one that only marked the worker down. */
  #token = 0
  /** The result of the last health check. Null before the first. */
  #healthy: boolean | null = null
  #ending: Ending | null = null
  /** Aborts once `#ending` is set. */
  readonly #ended = new AbortController()
  /** The work's signal. */
  readonly #stopWork = new AbortController()

  /** Throws INVALID_ARGUMENT. */
  constructor(target: ServeTarget, work: ServeWork, options: ServeOptions) {
    this.#target = target
    this.#work = work
    this.#options = checkServe(work, options)
    const { deps, pool, id } = target
    const warn = (error: unknown): void => deps().warn(`serving as ${id} in ${pool}: ${(error as Error).message}`)
    this.#errors = new ErrorReporter(this.#options.onError ?? warn, (thrown) => this.#crash(thrown))
  }

  async run(): Promise<void> {
    const { signal } = this.#options
    const { closing } = this.#target.deps()

    const close = () => this.#end({ kind: 'excluded', error: closedError('no') })
    const listeners = [onAbort(signal, () => this.stop()), onAbort(closing.signal, close)]
    if (signal?.aborted) this.stop()
    if (closing.signal.aborted) close()
    const rounds = this.#runRounds().catch((error: unknown) => this.#crash(error))
    if (this.#ending === null) await new Promise<void>((resolve) => onAbort(this.#ended.signal, resolve))
    for (const remove of listeners) remove()
    // An abandoned join could still succeed, and attract requests for a whole TTL.
    await this.#joining
    const crashed = this.#ending!.kind === 'crashed'
    if (crashed) await this.#reportCrash()
    if (!crashed || this.#options.drain !== undefined) await this.#shutDown(rounds)
    this.#errors.loopEnded((detail) => this.#target.deps().warn(detail))
    if (this.#ending!.kind !== 'stopped') throw this.#ending!.error
  }

  stop(): void {
    this.#end({ kind: 'stopped' })
  }

  async #runRounds(): Promise<void> {
    const { deps, id } = this.#target
    if (this.#options.health === undefined) this.#healthy = true
    else await new Promise<void>((checked) => void this.#runHealthChecks(checked))
    while (this.#worker === null && this.#ending === null) {
      if (this.#healthy) await this.#startJoin()
      const pauseMs = this.#healthy ? this.#joinNotBeforeMs - deps().clocks.monotonicMs() : BACKOFF_BASE_MS
      await this.#pause(pauseMs, this.#ended.signal)
    }
    if (this.#worker === null) return
    const token = () => this.#worker!.token
    const handle: ServingWorker = {
      id,
      get token() {
        return token()
      },
      checkIn: () => this.#progress(),
      ensure: async () => {
        this.#progress()
        await this.#yieldIfBlocked()
      },
    }
    const { signal } = this.#stopWork
    while (!signal.aborted && !deps().closing.signal.aborted) {
      const decision = this.#healthy ? await this.#work(handle, signal) : 'idle'
      if (decision === 'stop') return this.stop()
      if (decision !== 'again' && decision !== 'idle')
        throw invalidArgument(`the work of serve must return 'again', 'idle' or 'stop', not ${String(decision)}`)
      this.#progress()
      if (decision === 'again') await new Promise<void>((resolve) => deps().clocks.soon(resolve))
      else await this.#pause(Math.min(IDLE_MS_MAX, this.#worker.ttlMs / 8), signal)
      await this.#yieldIfBlocked()
    }
  }

  /** One turn of the event loop between blocking rounds is not enough for a check-in that must reconnect. */
  async #yieldIfBlocked(): Promise<void> {
    const { turns } = this.#target.deps()
    const grant = PoolWorker.grantOf(this.#worker!)
    if (turns.isBlocked(grant)) await turns.pause(grant.handle.remainingMs())
  }

  /** Runs beside the rounds, so that neither delays the other. Calls `checked` after each check and at the end. */
  async #runHealthChecks(checked: () => void): Promise<void> {
    const { health, healthMs } = this.#options
    const { signal } = this.#ended
    while (!signal.aborted) {
      const controller = new AbortController()
      const check = async () => health!(controller.signal)
      try {
        if ((await runAttempt(this.#target.deps().clocks, check, controller, healthMs, signal)) === false)
          throw new Error('it returned false')
        this.#healthy = true
      } catch (error) {
        if (!signal.aborted) this.#healthFailed(error)
      }
      checked()
      await this.#pause(HEALTH_EVERY_MS, signal)
    }
    checked()
  }

  #healthFailed(cause: unknown): void {
    const isNews = this.#healthy !== false
    this.#healthy = false
    const detail = cause instanceof Error ? cause.message : describe(cause)
    if (isNews) this.#errors.report(new Error(`the health check failed: ${detail}; down until it passes`, { cause }))
    if (this.#ending === null && this.#joining === null && this.#worker?.remainingMs())
      void this.#startJoin(() => this.#markDown(this.#worker!))
  }

  /**
   * Replaces the membership with one of the shortest TTL, which expires at once. A leave would count as orderly, so a
   * tenant that makes its workers unhealthy would be given new ones without limit.
   */
  async #markDown({ pool, id, zone, token }: PoolWorker): Promise<void> {
    const deps = this.#target.deps()
    const { weight = WORKER_OPS.workerJoin.fields.weight.default, meta } = this.#options.join
    deps.grants.ended(pool, token, 'expired')
    const args = { name: pool, worker: id, zone, weight, ttlMs: LIMITS.ttlMsMin, supersedes: token }
    const request = {
      operation: WORKER_OPS.workerJoin,
      type: JOIN,
      args: { ...args, meta: meta ?? undefined, takeover: false },
    }
    try {
      this.#token = await sendRequest(deps, { timeoutMs: DISPOSE_MS }, { ...request, ok: (granted) => granted.token })
    } catch (error) {
      // The membership then expires after its own TTL.
      const { code, executed } = error as LeaseholdError
      if (code === 'LEASE_LOST' || executed === 'unknown') this.#mayHaveJoined = true
    }
  }

  #progress(): void {
    if (this.#ending !== null || !this.#healthy) return
    try {
      this.#worker!.checkIn()
    } catch {
      if (this.#target.deps().clocks.monotonicMs() >= this.#joinNotBeforeMs) void this.#startJoin()
    }
  }

  #startJoin(join = () => this.#join()): Promise<void> {
    this.#joining ??= join()
      .catch((error: unknown) => this.#joinFailed(error))
      .finally(() => {
        this.#joining = null
      })
    return this.#joining
  }

  async #join(): Promise<void> {
    const previous = this.#worker
    if (previous !== null) await this.#checkMayRejoin(previous)
    if (this.#ending !== null) return
    const { join, keepPlace } = this.#options
    const options = previous === null ? join : { ...join, takeover: false }
    const worker = await this.#target.join(options, { keepPlace }).catch((error) => {
      if (error instanceof LeaseLostError || error.executed === 'unknown') this.#mayHaveJoined = true
      throw error
    })
    this.#worker = worker
    this.#token = worker.token
    this.#joinFailures = 0
    this.#heldSinceMs = null
    this.#mayHaveJoined = false
    const lost = worker.lostSignal()
    onAbort(lost, () => {
      if (this.#ending !== null) return
      if (!RECOVERABLE.has(worker.lost!)) this.#end({ kind: 'excluded', error: lost.reason })
      else if (this.#healthy) this.#errors.report(lost.reason)
    })
  }

  /** A worker that is down or cut off gets no push about a takeover or its removal, so this asks the cluster. */
  async #checkMayRejoin({ pool, id }: PoolWorker): Promise<void> {
    const deps = this.#target.deps()
    const token = this.#token
    const name = `worker ${id} of ${pool}`
    const wait = { timeoutMs: deps.timeoutMs, signal: this.#ended.signal }
    const loss = await sendRequest(deps, wait, {
      operation: WORKER_OPS.workerCheckIn,
      args: { name: pool, worker: id, token, probe: true },
      ok: () => null,
      error: (code, fields) => grantError(name, code, fields),
    })
    if (!(loss instanceof LeaseLostError) || loss.reason === 'expired') return
    if (loss.reason === 'superseded' && this.#mayHaveJoined) return
    if (loss.reason !== 'unknown') throw loss
    const detail = `${name} was replaced or removed while it was down, and joins as a new worker; to keep it out, stop its process or cordon it`
    this.#errors.report(new LeaseLostError(name, token, 'unknown', 'yes', detail))
  }

  #joinFailed(error: unknown): void {
    const { clocks, session } = this.#target.deps()
    const nowMs = clocks.monotonicMs()
    const held = error instanceof LeaseHeldError
    this.#heldSinceMs = held ? (this.#heldSinceMs ?? nowMs) : null
    // The holder may be this loop's own earlier join, which nobody renews.
    const { waitMs, expiryMs } = this.#options
    const limitMs = this.#worker !== null || this.#mayHaveJoined ? Math.max(waitMs, expiryMs) : waitMs
    const retry = held ? nowMs < this.#heldSinceMs! + limitMs : isTransient(error)
    if (!retry) this.#end({ kind: 'excluded', error })
    else if (!held) this.#errors.report(error)
    this.#joinNotBeforeMs = nowMs + backoffMs(session.seed, 0, ++this.#joinFailures, BACKOFF_MAX_MS, BACKOFF_BASE_MS)
  }

  /** Leaves before it drains, because leaving is what stops the routers and gives its tenants another worker. */
  async #shutDown(rounds: Promise<void>): Promise<void> {
    const { keepPlace, graceMs, drain, drainMs } = this.#options
    const { clocks } = this.#target.deps()
    if (this.#worker !== null) {
      // A worker that is already down may be stuck on a tenant's request, so it must still get its tombstone.
      if (this.#ending!.kind === 'stopped' && this.#worker.remainingMs() > 0)
        await this.#worker.leave({ keepPlace, timeout: DISPOSE_MS }).catch((error) => this.#errors.report(error))
      await this.#pause(graceMs, undefined)
    }
    this.#stopWork.abort()
    const drained = (async () => drain?.())().catch((error: unknown) => this.#crash(error))
    await new Promise<void>((resolve) => {
      const timer = clocks.after(drainMs, () => {
        this.#errors.report(
          new Error(`work is still in flight after the drainTimeout of ${durationText(drainMs)}; stopping without it`),
        )
        resolve()
      })
      timer.hold(true)
      void Promise.all([rounds, drained]).then(() => {
        timer.cancel()
        resolve()
      })
    })
  }

  /** Unlike a disposal, this is never mistaken for a scale-down or a clean leave. If it fails, the worker expires. */
  async #reportCrash(): Promise<void> {
    this.#stopWork.abort()
    if (this.#worker === null || this.#worker.remainingMs() === 0) return
    const deps = this.#target.deps()
    const { pool, id, token } = this.#worker
    deps.grants.ended(pool, token, 'released')
    const args = { name: pool, worker: id, token, disposed: true, crashed: true }
    const request = { operation: WORKER_OPS.workerLeave, type: LEAVE, args, ok: ignore }
    await sendRequest(deps, { timeoutMs: DISPOSE_MS }, request).catch(ignore)
  }

  #end(ending: Ending): void {
    this.#ending ??= ending
    this.#ended.abort()
  }

  /** A failure overrides a requested stop. Work that throws because of its signal has not failed. */
  #crash(error: unknown): void {
    if (isCausedByAbort(error, this.#stopWork.signal)) return
    if (this.#ending?.kind === 'stopped') this.#ending = null
    this.#end({ kind: 'crashed', error })
  }

  /** Ends early, without an error, if the signal aborts or the client is closed. */
  #pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
    return sleep(this.#target.deps(), ms, signal).catch(() => {})
  }
}

/** A join is lost or STALE if it or its reply was delayed for long. */
function isTransient(error: unknown): boolean {
  if (error instanceof LeaseLostError) return RECOVERABLE.has(error.reason)
  return error instanceof LeaseholdError && (error.retryable || error.code === 'STALE')
}

function checkServe(work: unknown, options: ServeOptions) {
  if (typeof work !== 'function') throw invalidArgument('work must be a function, the second argument after id')
  checkOptionNames('serve', options, OPTIONS)
  const {
    signal,
    wait,
    keepPlace = false,
    grace,
    drain,
    drainTimeout,
    health,
    healthTimeout,
    onError,
    ...join
  } = options
  for (const [name, value] of Object.entries({ drain, health, onError })) {
    if (value !== undefined && typeof value !== 'function')
      throw invalidArgument(`${name} must be a function, not ${String(value)}`)
  }
  return checked(() => {
    // By then, a membership with this TTL that nobody renews has expired, even after an election.
    const expiryMs = 2 * durationMs(join.ttl ?? LIMITS.ttlMsDefault, 'ttl') + LIMITS.holdMs
    const healthMs = durationMs(healthTimeout ?? HEALTH_TIMEOUT_MS_DEFAULT, 'healthTimeout')
    if (healthMs === 0) throw invalidArgument('healthTimeout must be above 0; omit it for 5 s')
    return {
      signal,
      join,
      drain,
      health,
      healthMs,
      onError,
      expiryMs,
      waitMs: durationMs(wait ?? expiryMs, 'wait'),
      keepPlace: checkBoolean(keepPlace, 'keepPlace'),
      graceMs: durationMs(grace ?? GRACE_MS_DEFAULT, 'grace'),
      drainMs: durationMs(drainTimeout ?? DRAIN_MS_DEFAULT, 'drainTimeout'),
    }
  })
}
