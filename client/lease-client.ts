/** The lease-only client, and the base class of `Client`. It must not import quotas, pools or watches. */

import { checkName, checkToken, LIMITS } from '@leasehold/protocol/core'
import { assemble, type Core, prepare } from './core/assemble.js'
import { checkClose, closeCore } from './core/close.js'
import { type Environment, systemEnvironment } from './core/environment.js'
import { abortedError, checked, closedError } from './errors.js'
import { acquire, acquireOnce, checkAcquire, nullIfHeld, splitOptions } from './lease/acquire.js'
import { acquireAll, type NameWithSlots } from './lease/acquire-all.js'
import { Grant } from './lease/grant.js'
import { isWaitingForWork } from './lease/grant-state.js'
import { JobLoop, runAndLog } from './lease/job.js'
import { LEAD_OPTIONS, LeaderLoop, type LeadOptions, type Work } from './lease/lead.js'
import { Lease, type LeaseWork } from './lease/lease.js'
import type { LeaseGroup } from './lease/lease-group.js'
import { keepHeldUntil } from './lease/recorded-grant.js'
import { DISPOSE_MS } from './lease/release.js'
import { Countdown, parseRenewalLimit } from './lease/renewal-limit.js'
import { claim } from './lease/renewals.js'
import { checkRunOnce, type RunOnceOptions, type RunOnceResult } from './lease/run-once.js'
import { startSchedule } from './lease/schedule.js'
import {
  checkSchedule,
  type ScheduleHandle,
  type ScheduleOptions,
  type ScheduleWork,
} from './lease/schedule-options.js'
import { afterDrains, checkResult, checkWork, runWork, type WorkOptions } from './lease/with-lease.js'
import { parseCallOptions } from './rpc/call-options.js'
import { fetchClusterTime } from './rpc/request.js'
import type {
  AcquireOptions,
  ClientOptions,
  CloseOptions,
  CreateClientOptions,
  TryAcquireOptions,
  WaitOptions,
  WithLeaseOptions,
} from './types.js'
import { checkOptionNames } from './util/unknown-options.js'

/**
 * A client that only holds leases. Create one with {@link createLeaseClient}. See {@link LeaseholdError} for the errors
 * that any of its requests can throw.
 */
export class LeaseClient implements AsyncDisposable {
  readonly #core: Core
  readonly #closeFeatures: () => Promise<unknown>
  #closed: Promise<void> | null = null

  /**
   * Internal. Use {@link createLeaseClient}. `closeFeatures` closes a subclass's parts before the connection closes.
   */
  constructor(core: Core, closeFeatures: () => Promise<unknown> = () => Promise.resolve()) {
    this.#core = core
    this.#closeFeatures = closeFeatures
  }

  /** The holder name for acquires that do not set their own. */
  get holder(): string {
    return this.#core.holder
  }

  /** Whether `close()` has been called. With `drain`, it stays false while work can still use the client. */
  get closed(): boolean {
    return this.#core.closing.signal.aborted
  }

  /** Whether `close({ drain })` has been called. A loop of your own should then start no more work. */
  get draining(): boolean {
    return this.#core.shutdown.hasBegun
  }

  /** A program may keep its own flag under this name. That replaces the client's, and starts no drain. */
  set draining(value: boolean) {
    Object.defineProperty(this, 'draining', { value, writable: true, enumerable: true, configurable: true })
  }

  /**
   * Connects, and resolves once a member replies. Optional: every request connects on demand.
   *
   * @throws {@link LeaseholdError} `UNREACHABLE` if no member replies within the timeout.
   */
  async ready(options: WaitOptions = {}): Promise<void> {
    await fetchClusterTime(this.#core, parseCallOptions(this.#core, 'ready', options), true)
  }

  /**
   * Acquires a lease. If it is held, waits in the lease's queue for up to `wait`. Leases are not reentrant. To keep
   * one, call {@link Lease.ensure} as the work proceeds, or {@link Lease.run} with `renewFor`. With `slots`, several
   * holders share the lease.
   *
   * @throws {@link LeaseHeldError} `LEASE_HELD` if the lease is still held when `wait` has passed.
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease was granted but ended before the client could use it.
   * @example
   * ```ts
   * await using lease = await client.acquire('billing/leader', { ttl: '10s', wait: '1m' })
   * await lease.ensure('2s')
   * await doWork(lease.token)
   * ```
   */
  async acquire(name: string, options: AcquireOptions = {}): Promise<Lease> {
    return await acquire(this.#core, checkAcquire(this.#core, name, options))
  }

  /**
   * Like {@link LeaseClient.acquire}, but resolves with null instead of throwing if the lease is held.
   *
   * @example
   * ```ts
   * const lease = await client.tryAcquire('cache/refresh', { ttl: '1m' })
   * if (lease !== null) await doWork(lease.token)
   * ```
   */
  async tryAcquire(name: string, options: TryAcquireOptions = {}): Promise<Lease | null> {
    return await this.acquire(name, options).catch(nullIfHeld)
  }

  /**
   * Acquires up to 100 leases, all or none. Every caller takes them in the same order, so calls cannot deadlock with
   * each other. The options apply to each lease, except that `wait` covers the whole call. While it waits for one
   * lease, it holds and renews the earlier ones. An entry `{ name, slots }` has its own `slots`.
   *
   * @throws {@link LeaseHeldError} `LEASE_HELD` if a lease is still held when `wait` has passed.
   * @throws {@link LeaseLostError} `LEASE_LOST` if an earlier lease was lost, and no `wait` is left to start over.
   * @example
   * ```ts
   * await using group = await client.acquireAll(['accounts/bob', 'accounts/alice'], { wait: '1m' })
   * await group.ensure('2s')
   * ```
   */
  acquireAll(names: readonly (string | NameWithSlots)[], options: AcquireOptions = {}): Promise<LeaseGroup> {
    return acquireAll(this.#core, names, options)
  }

  /**
   * Acquires a lease, runs `work`, and releases the lease whether or not `work` throws. Waits at most 2 s for the
   * release. The work should stop on its signal.
   *
   * The lease is renewed while the work runs, for up to `renewFor`: by default 1 hour since its last {@link Lease.ensure}.
   * `ttl` only sets how soon a crash is noticed. With `renewOnUse`, no timer runs, so hung work loses the lease after one TTL.
   *
   * @returns The result of `work`.
   * @throws {@link LeaseHeldError} `LEASE_HELD` if the lease is still held when `wait` has passed.
   * @throws {@link LeaseLostError} `LEASE_LOST` if the lease was lost before `work` returned, or `renewFor` or `close()`
   * had aborted its signal. The caller's own release, transfer or handover is no loss.
   * @example
   * ```ts
   * await client.withLease('db/migration', { wait: '10m' }, (lease, signal) => doWork(lease.token, signal))
   * ```
   */
  async withLease<T>(name: string, options: WithLeaseOptions, work: LeaseWork<T>): Promise<T> {
    checkWork(work)
    const [acquireOptions, workOptions] = splitOptions('withLease', options)
    const lease = await this.acquire(name, acquireOptions)
    return await this.#runAndRelease(lease, [lease], workOptions, work)
  }

  /**
   * Like {@link LeaseClient.withLease}, for the leases of {@link LeaseClient.acquireAll}.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` as in {@link LeaseClient.withLease}, for any of the leases.
   * @example
   * ```ts
   * await client.withLeases(['accounts/bob', 'accounts/alice'], { wait: '1m' }, (group, signal) =>
   *   doWork(group.leases[0]!.token, signal),
   * )
   * ```
   */
  async withLeases<T>(
    names: readonly (string | NameWithSlots)[],
    options: WithLeaseOptions,
    work: LeaseWork<T, LeaseGroup>,
  ): Promise<T> {
    checkWork(work)
    const [acquireOptions, workOptions] = splitOptions('withLeases', options)
    const group = await this.acquireAll(names, acquireOptions)
    return await this.#runAndRelease(group, group.leases, workOptions, work)
  }

  /**
   * Runs a scheduled job in only one of the processes that call this at about the same time. The others skip it. The
   * lease stays held until the work has ended and `atLeast` has passed, even if the work throws, the client is closed or
   * the process dies. The call does not wait for that. To let another caller try, the work calls {@link Lease.release}.
   * From `close({ drain })` on, a new call throws `CLOSED`, as does one that is waiting for the cluster or an attempt.
   *
   * During an outage the call keeps trying, for up to 5 minutes: see {@link RunOnceOptions.timeout}.
   *
   * The cluster records each run's outcome, which `leasehold jobs` and the console show. A failed run is repeated only
   * with `attempts`. What the call does depends on what it finds:
   *
   * - A free lease, or its turn for an attempt: it runs the work, and returns `{ ran: true, value }` or throws the
   *   work's error.
   * - Another caller's run or success: it returns `{ ran: false }`. With `attempts`, it first waits for the run's
   *   result.
   * - A run that is still going when `wait` ends: it returns `{ ran: false, running: true }`.
   * - The attempts of an earlier period, after their `atLeast`: with `attempts`, it waits until they have ended, and
   *   then has its own.
   *
   * @throws {@link JobFailedError} `JOB_FAILED` if the job has failed in another caller, and this one does not repeat
   * it. Also if `wait` ends during the backoff between two attempts.
   * @throws {@link LeaseHeldError} `LEASE_HELD` if the lease is held, but the cluster knows of no run, as under a plain
   * lock or in a lock-delay.
   * @throws {@link LeaseLostError} `LEASE_LOST` as in {@link LeaseClient.withLease}.
   * @example
   * ```ts
   * const { ran } = await client.runOnce('nightly/report', { atLeast: '1m', renewFor: '2h' }, (lease, signal) =>
   *   doWork(lease.token, signal),
   * )
   * ```
   */
  async runOnce<T>(name: string, options: RunOnceOptions, work: LeaseWork<T>): Promise<RunOnceResult<T>> {
    checkWork(work)
    const { job, workOptions } = checkRunOnce(this.#core, name, options)
    const attempt = async (lease: Lease): Promise<T> => {
      const grant = Lease.grantOf(lease)
      if (grant.state.handle !== 'closed') keepHeldUntil(grant, this.#core.clocks.monotonicMs() + job.atLeastMs)
      return await this.#runAttempt(lease, workOptions, work, work)
    }
    return new JobLoop(this.#core, job, attempt, { names: { attempts: 'attempts', wait: 'wait' } }).run()
  }

  /**
   * Runs `work` at each due time of a schedule, in one of the processes that call this. The cluster keeps the due times, so a
   * run that an outage or a deploy has delayed still happens, and runs never overlap while their leases are valid.
   *
   * It stores the settings, which replace those of earlier callers, and resolves with a handle while it works in the background.
   * That keeps the process alive until `stop()` or `close()`. `close({ drain })` waits for the current run.
   *
   * In an outage it warns after the client's `timeout`, resolves, and keeps trying. If the cluster refuses the schedule only
   * then, the worker stops with a warning, and `onError` gets the error.
   *
   * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if a setting is invalid or this client already runs the schedule, or
   * `JOB_CONFLICT` if a leader or a partition group runs under the name.
   * @example
   * ```ts
   * await client.schedule('reports/hourly', { cron: '0 * * * *', timeZone: 'Europe/Berlin' }, async (run, signal) => {
   *   console.log(`reporting from ${run.previousAt} to ${run.scheduledAt}`)
   *   await doWork(run.lease.token, signal)
   * })
   * ```
   */
  async schedule(name: string, options: ScheduleOptions, work: ScheduleWork): Promise<ScheduleHandle> {
    checkWork(work)
    const args = checkSchedule(this.#core, name, options)
    const limit = parseRenewalLimit(options, LIMITS.jobRenewForMsDefault)
    return await startSchedule(this.#core, args, (run) =>
      this.#runAttempt(run.lease, { limit }, (_lease, signal) => work(run, signal), work),
    )
  }

  /** Runs a job's work, and reports its outcome with the release. `main` is the application's function. */
  #runAttempt<T>(lease: Lease, options: WorkOptions, work: LeaseWork<T>, main: object): Promise<T> {
    const logged: LeaseWork<T> = (held, signal) =>
      runAndLog(this.#core, Lease.grantOf(lease), signal, async () => checkResult(await work(held, signal)))
    return this.#runAndRelease(lease, [lease], options, logged, main)
  }

  async #runAndRelease<T, Held extends Lease | LeaseGroup>(
    held: Held,
    leases: readonly Lease[],
    { signal, limit, rejectsIfCutShort }: WorkOptions,
    work: LeaseWork<T, Held>,
    main: object = work,
  ): Promise<T> {
    const core = this.#core
    const grants = leases.map(Lease.grantOf)
    // The client was closed just after the grant, and has released it or can no longer renew it.
    if (grants.some(({ state }) => state.handle === 'closed' || state.client === 'closed')) throw closedError('yes')
    const countdown = limit && new Countdown(limit, grants, core.clocks.monotonicMs())
    const thenFree = (free: () => Promise<void>): Promise<void> =>
      grants.some(({ state }) => isWaitingForWork(state)) ? afterDrains(core, grants, countdown, free) : free()
    const options = { signal, countdown, rejectsIfCutShort, main }
    let result: T
    // Not `await using`: after finish() it would wait for an unanswered release a second time.
    try {
      result = await runWork(core, grants, options, (signal) => work(held, signal))
    } catch (error) {
      await thenFree(() => held[Symbol.asyncDispose]())
      throw error
    }
    await thenFree(() => held.finish({ timeout: DISPOSE_MS }))
    return result
  }

  /**
   * Leader election. Waits for the lease, by default indefinitely, then calls `work` repeatedly and renews between the
   * calls. When `work` returns `'stop'`, releases the lease and resolves. If the lease is lost, waits for it again.
   * Each call is renewed for up to `renewFor`: by default 5 minutes since its last {@link Lease.ensure}. With `renewOnUse`,
   * a call that can take longer than `min` must use that between its steps.
   * `close({ drain })` aborts the work's signal, and the loop resolves once the call has ended and the lease is released.
   *
   * If `work` throws, or returns neither `'again'` nor `'stop'`, the error goes to `onError` and the lease is released. The
   * next campaign follows a backoff with full jitter that doubles from 500 ms to 30 s, so that another candidate goes first.
   *
   * @throws {@link LeaseholdError} `ABORTED` once `signal` is aborted and the current call of `work` has ended,
   * `CLOSED` if the client is closed without `drain`, or any other error of the acquire or a renewal that is not retryable.
   * @example
   * ```ts
   * await client.lead('jobs/leader', {}, async (lease, signal) => {
   *   await doWork(lease.token, signal)
   *   return 'again'
   * })
   * ```
   */
  async lead(name: string, options: LeadOptions, work: Work): Promise<void> {
    checkWork(work)
    checkOptionNames('lead', options, LEAD_OPTIONS)
    const { min: _min, onError: _onError, renewFor: _renewFor, renewOnUse: _renewOnUse, ...acquireOptions } = options
    checkAcquire(this.#core, name, acquireOptions)
    const campaign = (options: AcquireOptions) =>
      acquireOnce(this.#core, { ...checkAcquire(this.#core, name, options), record: 'leader' })
    await this.#core.shutdown.run(`lead() of ${name}`, new LeaderLoop(this.#core, name, campaign, options, work))
  }

  /**
   * Takes over an existing grant by its fencing token, for example from a parent process. Renews it first, so its
   * validity counts from now. The token is the grant: use it in only one place at a time.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` if the grant has ended.
   * @example
   * ```ts
   * const lease = await client.resume('billing/leader', Number(process.env.FENCING_TOKEN))
   * ```
   */
  async resume(name: string, token: number, options: WaitOptions = {}): Promise<Lease> {
    const core = this.#core
    const { signal, timeoutMs } = parseCallOptions(core, 'resume', options)
    if (signal?.aborted) throw abortedError(signal, 'no')
    const info = checked(() => ({
      name: checkName(name, 'name'),
      token: checkToken(token),
      holder: core.holder,
      meta: null,
      ttlMs: 0,
    }))
    // A release or transfer of this token may be answered in the same frame as the claim, and so before this continues.
    let held: Grant | undefined
    const findHeld = (): void => {
      held = core.grants.get(info.token)
    }
    const grant = await claim(core, new Grant(core, info, core.timeline.mark()), timeoutMs, signal, findHeld)
    if (held?.state.grant === 'gone') throw held.handle.lost
    return new Lease(core, grant.register())
  }

  /**
   * Fails pending calls with `CLOSED`, cancels queued acquires, and disconnects. Waits at most 1 s. A second call
   * joins the first, and its options are ignored. Work under a lease must not await this call, which may wait for it.
   *
   * The client sends settles, refunds, and the cancels of up to 10,000 abandoned takes in the background. They can
   * change a bill, so `close()` waits for them until 25 s after its call. A process with nothing else to do waits as
   * long. Neither waits for a quota that is known to have only rates.
   *
   * By default, running work keeps its lease: it is still renewed, and releases with its outcome. The connection closes after
   * that, and this call does not wait for it. Other leases may still be in use, so they are left to expire.
   *
   * With `release: true`, every lease ends locally at once, and is released as soon as the work under it has stopped. That
   * waits at most 2 s. A lease whose work has not stopped by then is left to expire.
   *
   * With `drain`, it shuts a service down in these steps:
   *
   * - `lead()`, `partitions()` and `serve()` abort their round's signal, wait for the round, and resolve. A new
   *   `runOnce()` throws `CLOSED`, schedules start no further run, and `draining` is true.
   * - Other work runs on, and can still use the client. Each lease is freed when its work has ended.
   * - The drain ends once nothing is left: no work, held lease, call, background settle, refund or cancel, or `waitFor`
   *   promise. It also ends after `drain`. Watches and unlimited waits do not delay it.
   * - The client closes as with `release: true`, and `closed` is true.
   *
   * Hung work keeps the process alive. To exit anyway, call `process.exit()` once `close()` has ended.
   *
   * @throws {@link LeaseholdError} `INVALID_ARGUMENT`, at once, if an option is invalid.
   * @throws `BillingLostError` `BILLING_LOST` if it gives up on a settle, a refund or a cancel. The client is closed
   * all the same.
   * @example
   * ```ts
   * process.on('SIGTERM', () => client.close({ drain: '25s' }))
   * ```
   */
  close(options: CloseOptions = {}): Promise<void> {
    const args = checkClose(options)
    if (this.#closed === null) {
      // Closing aborts signals, whose listeners may call this again.
      let adopt = (_: Promise<void>): void => {}
      this.#closed = new Promise((resolve) => (adopt = resolve))
      adopt(closeCore(this.#core, args, this.#closeFeatures))
    }
    return this.#closed
  }

  /** Calls {@link LeaseClient.close} without options. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

/**
 * `Parameters` describes the last signature, from which programs derive types with required `endpoints`. They are declared as
 * a method, so that a wrapper with those parameters still has this type. The factories are not arrow functions, because
 * JavaScript programs may call them with `new`.
 */
export type ClientFactory<Created> = {
  create(options?: CreateClientOptions, environment?: Environment): Created
  create(options: ClientOptions, environment?: Environment): Created
}['create']

/**
 * Creates a client that only holds leases. Imported from the `/lease` entry point, it loads no code for quotas, pools
 * or watches. It opens no connection and starts no timer until it is first used.
 *
 * @param options - Without `endpoints`, the address, credential and TLS files come from `LEASEHOLD_URL` and the CLI's other
 * environment variables. See {@link CreateClientOptions.endpoints}.
 * @param environment - Replaces clocks, sockets, randomness and environment variables, for tests and simulations.
 * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if an option or a variable is invalid, an option is unknown, or a
 * file cannot be read.
 * @example
 * ```ts
 * const client = createLeaseClient({ endpoints: ['http://127.0.0.1:7420'], name: 'reports' })
 * await client.withLease('reports/nightly', {}, (lease) => doWork(lease.token))
 * await client.close()
 * ```
 */
export const createLeaseClient: ClientFactory<LeaseClient> = function createLeaseClient(
  options: CreateClientOptions = {},
  environment = systemEnvironment,
) {
  return new LeaseClient(assemble(prepare(options, environment)))
}
