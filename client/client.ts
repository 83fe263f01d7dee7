/** The full client. Each method delegates to the module that implements it. */

import { checkName, checkToken, type JobInfo, LEASE_OPS } from '@leasehold/protocol'
import { assemble, type Core, prepare, type Setup } from './core/assemble.js'
import { systemEnvironment } from './core/environment.js'
import { SpareSession } from './core/spare-session.js'
import { checked } from './errors.js'
import { deleteJob, getJob, listJobs } from './jobs/records.js'
import { controlSchedule } from './jobs/schedules.js'
import type { JobListOptions, JobPage, PauseScheduleOptions } from './jobs/types.js'
import { LeaseReader } from './lease/lease-reader.js'
import { type ClientFactory, LeaseClient } from './lease-client.js'
import {
  checkPartitions,
  type PartitionDecision,
  type PartitionOptions,
  type PartitionWork,
} from './partitions/options.js'
import { PartitionWorker } from './partitions/worker.js'
import { PoolFrameRouter } from './pool/frame-router.js'
import type { Pool } from './pool/pool.js'
import { PoolApi } from './pool/pool-api.js'
import type { PoolChangeOptions, PoolDetails, PoolInput, PoolListOptions, PoolOptions, PoolPage } from './pool/types.js'
import { grantTokens, listAssignments, listUsage, setKeyAnchor, subscribe } from './quota/allowance-requests.js'
import { Backlog } from './quota/backlog.js'
import { Breaker } from './quota/breaker.js'
import { Corrections } from './quota/corrections.js'
import { BREAKER } from './quota/internals.js'
import type { Quota } from './quota/quota.js'
import { QuotaApi, TOP_OPTIONS } from './quota/quota-api.js'
import { TakeCancels } from './quota/take-cancels.js'
import type {
  Admission,
  AdmitOptions,
  AssignmentListOptions,
  AssignmentPage,
  BillableKeyState,
  BillableUsagePage,
  CheckOptions,
  DeleteQuotaOptions,
  GrantOptions,
  GrantResult,
  KeyInfo,
  KeyPlanOptions,
  QuotaChangeOptions,
  QuotaInfo,
  QuotaItem,
  QuotaListOptions,
  QuotaPage,
  QuotaSpecInput,
  QuotaUpdate,
  ResetOptions,
  SubscribeOptions,
  Subscription,
  TopKeys,
  TopKeysOptions,
  UsageListOptions,
  WaitingAdmitOptions,
} from './quota/types.js'
import { JOB, KEY, LEASE, POOL, QUOTA } from './read-results.js'
import { parseCallOptions, WAIT_OPTIONS } from './rpc/call-options.js'
import { nullIf, sendRequest } from './rpc/request.js'
import type { ClientStats } from './stats/types.js'
import type {
  CreateClientOptions,
  GetOptions,
  HistoryOptions,
  HistoryPage,
  LeaseInfo,
  LeasePage,
  ListOptions,
  RevokeOptions,
  UpdateOptions,
  WaitOptions,
  WatchOptions,
} from './types.js'
import { destructiveOptions, parseRevokeArguments } from './util/destructive-options.js'
import { checkOptionNames, type KnownOptions } from './util/unknown-options.js'
import { history } from './watch/history.js'
import { Watch } from './watch/watch.js'
import { WatchRegistry } from './watch/watch-registry.js'

const REVOKE_OPTIONS: KnownOptions<RevokeOptions> = { ...WAIT_OPTIONS, token: true }

interface ClientCore extends Core {
  readonly watches: WatchRegistry
  readonly poolFrames: PoolFrameRouter
  readonly cancels: TakeCancels
  readonly corrections: Corrections
  readonly spare: SpareSession<ClientCore>
  readonly backlog: Backlog
  readonly breaker: Breaker
  /** Receives what concerns quotas, once the client has set it. */
  readonly quotas: { api: QuotaApi | null }
  readonly reassemble: () => ClientCore
}

/**
 * A client for all of Leasehold: the lease methods of {@link LeaseClient}, plus partitions, reads, watches, quotas
 * and pools. Create one with {@link createClient}.
 */
export class Client extends LeaseClient {
  readonly #core: ClientCore
  readonly #leaseReader: LeaseReader
  readonly #quotas: QuotaApi
  readonly #pools: PoolApi

  /** Internal. Use {@link createClient}. */
  constructor(core: ClientCore) {
    super(core, () => Promise.all([this.#quotas.close(), this.#pools.close()]))
    this.#core = core
    this.#leaseReader = new LeaseReader(core)
    this.#quotas = new QuotaApi(core)
    core.quotas.api = this.#quotas
    this.#pools = new PoolApi(core)
    Object.defineProperty(this, BREAKER, { value: core.breaker, configurable: true })
  }

  /**
   * Spreads `count` partitions evenly over the processes that call this with the same name, and calls `work` repeatedly
   * for each partition that this one owns. A partition has one owner at a time, and moves between rounds. A round that
   * throws is reported and retried with a backoff of up to 30 s. One that hangs loses its partition after `renewFor`.
   *
   * It needs `lease:hold` on `name` and `name/workers`, and outlasts outages. On `close({ drain })`, or once `signal` has
   * aborted or a round has returned `'stop'`, it resolves when its partitions are released or have expired.
   *
   * @throws {@link LeaseholdError} `CLOSED` if the client is closed without `drain`, or any other error that is not retryable.
   * @example
   * ```ts
   * await client.partitions('orders', { count: 16 }, async (partition, lease, signal) => {
   *   await doWork(lease.token, signal)
   *   return 'idle'
   * })
   * ```
   */
  async partitions<State = undefined, const Decision extends PartitionDecision = PartitionDecision>(
    name: string,
    options: PartitionOptions<State>,
    // Without `const Decision`, an async function with a single result would be inferred to return any string.
    work: PartitionWork<State, Decision>,
  ): Promise<void> {
    const worker = new PartitionWorker(this.#core, checkPartitions(this.#core, name, options, work))
    await this.#core.shutdown.run(`partitions() of ${name}`, worker)
  }

  /**
   * Ends every grant of a lease, or only the one with `token`, whoever holds it. Meant for operators.
   *
   * @returns The fencing token of the revoked grant (the oldest of several), or null if there was none.
   * @example
   * ```ts
   * await client.revoke('db/migrations', { token: 34 })
   * ```
   */
  revoke(name: string, options?: RevokeOptions): Promise<number | null>
  async revoke(name: string, ...args: unknown[]): Promise<number | null> {
    const options = parseRevokeArguments(args, REVOKE_OPTIONS, LEASE)
    const callOptions = parseCallOptions(this.#core, 'revoke', options, REVOKE_OPTIONS)
    const { token } = options
    return sendRequest(this.#core, callOptions, {
      operation: LEASE_OPS.revoke,
      args: checked(() => ({ name: checkName(name, 'name'), token: token === undefined ? null : checkToken(token) })),
      ok: (revoked): number => revoked.token,
      error: nullIf('LEASE_NOT_FOUND'),
    })
  }

  /**
   * Reads a lease. The read is linearizable unless `maxAge` or `maxStale` allows a cached result.
   *
   * @returns The lease, or null if it is free.
   * @example
   * ```ts
   * const leader = await client.get('billing/leader', { maxAge: '1s' })
   * console.log(leader?.holder, leader?.meta)
   * ```
   */
  async get(name: string, options: GetOptions = {}): Promise<LeaseInfo | null> {
    return this.#leaseReader.get(name, options)
  }

  /**
   * Lists leases, ordered by name.
   *
   * @example
   * ```ts
   * const { leases } = await client.list({ prefix: 'billing/' })
   * ```
   */
  async list(options: ListOptions = {}): Promise<LeasePage> {
    return this.#leaseReader.list(options)
  }

  /**
   * Reads the status and the recorded outcomes of a job, a leader or a partition group. It needs `lease:read` or
   * `lease:hold`.
   *
   * @returns Null if no outcomes are recorded for the name.
   * @example
   * ```ts
   * const job = await client.getJob('reports/daily')
   * if (job?.failing) console.log(job.lastError?.error, job.runs)
   * ```
   */
  async getJob(name: string, options: WaitOptions = {}): Promise<JobInfo | null> {
    return getJob(this.#core, name, options)
  }

  /**
   * Lists the jobs, leaders and partition groups on which the caller has `lease:read`: the failing, overdue and unowned
   * ones first, and then by name. One whose status changes between two pages may be missing, or appear twice.
   *
   * @example
   * ```ts
   * const { jobs } = await client.listJobs({ prefix: 'reports/', status: 'failing' })
   * ```
   */
  async listJobs(options: JobListOptions = {}): Promise<JobPage> {
    return listJobs(this.#core, options)
  }

  /**
   * Deletes the records of a job, a leader or a partition group that no longer runs. That never changes who may run.
   * Until the last run's `atLeast` ends, callers of `runOnce()` may then throw `LeaseHeldError`. If it runs again, it
   * gets a new record. It also removes a schedule, which its running workers create again. It needs `lease:operate`.
   *
   * @returns False if there was nothing to delete, also if an attempt whose reply was lost had deleted it.
   * @example
   * ```ts
   * await client.deleteJob('reports/daily')
   * ```
   */
  deleteJob(name: string, options?: WaitOptions): Promise<boolean>
  async deleteJob(name: string, options: WaitOptions = {}, ...extra: unknown[]): Promise<boolean> {
    return deleteJob(this.#core, name, destructiveOptions('deleteJob', options, extra, JOB))
  }

  /**
   * Pauses a schedule: no run starts without a trigger, and the job is not overdue. A current run goes on. After the pause,
   * `missed` applies to the due times that have passed. It needs `lease:operate`.
   *
   * @throws {@link LeaseholdError} `JOB_NOT_FOUND` if the name has no schedule.
   * @example
   * ```ts
   * await client.pauseSchedule('reports/hourly', { for: '2h' })
   * ```
   */
  async pauseSchedule(name: string, options: PauseScheduleOptions = {}): Promise<void> {
    return controlSchedule(this.#core, 'pause', name, options)
  }

  /**
   * Ends the pause of a schedule, if it has one. It needs `lease:operate`.
   *
   * @throws {@link LeaseholdError} `JOB_NOT_FOUND` if the name has no schedule.
   * @example
   * ```ts
   * await client.resumeSchedule('reports/hourly')
   * ```
   */
  async resumeSchedule(name: string, options: WaitOptions = {}): Promise<void> {
    return controlSchedule(this.#core, 'resume', name, options)
  }

  /**
   * Requests one run of a schedule, also while it is paused. If the schedule has `failedSpans`, the run repeats the
   * first of them. Otherwise it is for the due time that is waiting. If there is none, it is for the current time, and
   * has `isManual`. It does not wait for a worker to start it. It needs `lease:operate`.
   *
   * @throws {@link LeaseholdError} `JOB_NOT_FOUND` if the name has no schedule.
   * @example
   * ```ts
   * await client.triggerSchedule('reports/hourly')
   * ```
   */
  async triggerSchedule(name: string, options: WaitOptions = {}): Promise<void> {
    return controlSchedule(this.#core, 'trigger', name, options)
  }

  /**
   * Empties a schedule's `failedSpans`. If there are none, it drops the waiting due times and retries. Except with
   * `missed: 'all'`, the next run still covers their span. It needs `lease:operate`.
   *
   * @throws {@link LeaseholdError} `JOB_NOT_FOUND` if the name has no schedule, or `JOB_CONFLICT` during a run.
   * @example
   * ```ts
   * await client.skipSchedule('reports/hourly')
   * ```
   */
  async skipSchedule(name: string, options: WaitOptions = {}): Promise<void> {
    return controlSchedule(this.#core, 'skip', name, options)
  }

  /**
   * Streams changes to leases, from now or from the cursor `after`, and resumes after a reconnect without skipping an event.
   *
   * The watch starts at once, and this client's later reads and writes wait for that. So every change is in the result of a
   * later `get()` or `list()`, in the stream, or in both. Renewals, releases, transfers and takes do not wait. Before you
   * read through another client, await {@link LeaseClient.ready}.
   *
   * @throws {@link LeaseholdError} `CURSOR_COMPACTED`, from the iterator, if the cluster no longer has the events after
   * the cursor.
   * @example
   * ```ts
   * const changes = client.watch({ prefix: 'billing/' })
   * console.log(await client.list({ prefix: 'billing/' }))
   * for await (const event of changes) console.log(event.cursor, event)
   * ```
   */
  watch(options: WatchOptions = {}): Watch {
    const watch = new Watch(this.#core, options)
    this.#leaseReader.invalidate(options.prefix ?? '')
    return watch
  }

  /**
   * Reads the history of changes page by page, oldest first, up to its current end. Unlike a watch, it includes the
   * changes of schedules, which have the name of their lease and the `cause` `schedule`.
   *
   * @throws {@link LeaseholdError} `CURSOR_COMPACTED`, from the iterator, if the cluster no longer has the events after
   * the cursor.
   * @example
   * ```ts
   * for await (const { events } of client.history({ name: 'billing/leader' })) console.log(events)
   * ```
   */
  history(options: HistoryOptions = {}): AsyncGenerator<HistoryPage, void, undefined> {
    return history(this.#core, options)
  }

  /**
   * Returns the handle through which this process takes tokens from a quota locally. Does no I/O. The same name returns
   * the same object. The client keeps up to 1,000, and closes the least recently used one to make room.
   *
   * @example
   * ```ts
   * if (client.quota('api/search').tryTake().ok) await doWork()
   * ```
   */
  quota(name: string): Quota {
    return this.#quotas.quota(name)
  }

  /**
   * Asks a member to admit a request against one quota. Costs one round trip. An exhausted quota is a normal result
   * (`admitted: false`), not an error.
   *
   * @param key - The rate-limit key for a per-key quota. Null, the default, for any other quota.
   * @param cost - The number of quota tokens to take, 1 by default.
   * @throws {@link NeverAdmittedError} if `cost` exceeds the burst.
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND` if the quota does not exist.
   * @example
   * ```ts
   * const admission = await client.admit('api/per-user', 'user-42')
   * if (!admission.admitted) console.log(`retry in ${admission.retryAfterMs} ms`)
   * ```
   */
  async admit(
    name: string,
    key: string | null = null,
    cost = 1,
    options: WaitingAdmitOptions = {},
  ): Promise<Admission> {
    return await this.#quotas.admit(name, key, cost, options)
  }

  /**
   * Returns what {@link Client.admit} would, and charges nothing: `taken` is 0. Concurrent callers may all pass, so it
   * cannot enforce a limit by itself.
   *
   * @throws {@link NeverAdmittedError} if `cost` exceeds the burst.
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`.
   * @example
   * ```ts
   * const admission = await client.check('api/per-user', 'user-42', { cost: 5 })
   * if (!admission.admitted) console.log(admission.reason ?? 'exhausted')
   * ```
   */
  async check(name: string, key: string | null = null, options: CheckOptions = {}): Promise<Admission> {
    return this.#quotas.check(name, key, options)
  }

  /**
   * Like {@link Client.admit}, for several quotas at once: takes from all of them or from none.
   *
   * @example
   * ```ts
   * const { admitted } = await client.takeAll([{ quota: 'llm/requests' }, { quota: 'llm/tokens', cost: 4_000 }])
   * ```
   */
  async takeAll(items: readonly QuotaItem[], options: WaitOptions = {}): Promise<Admission> {
    return this.#quotas.takeAll(items, options)
  }

  /**
   * Creates a quota or replaces its specification. Omitted `allowances`, `timeZone`, `plans` and `total` are kept, and
   * other omitted fields get their defaults. A change never adds tokens. To change only some fields, use
   * {@link Client.updateQuota}.
   *
   * @returns The version of the specification.
   * @throws {@link LeaseholdError} `QUOTA_CONFLICT` if the specification does not fit other quotas, such as its parent, or
   * omits what the quota's keys need, such as `perKey`.
   * @example
   * ```ts
   * await client.setQuota('api/per-user', { perKey: true, rates: ['100/m'] })
   * await client.setQuota('api', { perKey: true, rates: ['60/m'], allowances: ['1000/month'] })
   * await client.setQuota('search', { perKey: true, total: '1000/s' })
   * ```
   */
  async setQuota(name: string, spec: QuotaSpecInput, options: QuotaChangeOptions = {}): Promise<number> {
    return this.#quotas.set(name, spec, options)
  }

  /**
   * Changes only what `update` names. A limit replaces the one with the same period, or is added. Concurrent updates of
   * other settings are kept. It needs `quota:read` and `quota:set`, and keeps the version if nothing differs.
   *
   * @returns The version of the specification.
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`, `QUOTA_CONFLICT`, or `VERSION_CHANGED` if `ifVersion` does not match.
   * @example
   * ```ts
   * await client.updateQuota('api', { rates: ['120/m'], plans: { pro: { rates: '600/m', allowances: ['50000/month'] } } })
   * ```
   */
  async updateQuota(name: string, update: QuotaUpdate, options: UpdateOptions = {}): Promise<number> {
    return this.#quotas.update(name, update, options)
  }

  /**
   * Deletes a quota. It keeps the usage, assigned plans and anchors of its keys, unless `keepUsage` is false.
   *
   * @returns False if there was nothing to delete.
   * @throws {@link LeaseholdError} `QUOTA_CONFLICT` if another quota depends on it.
   * @example
   * ```ts
   * await client.deleteQuota('api')
   * ```
   */
  deleteQuota(name: string, options?: DeleteQuotaOptions): Promise<boolean>
  async deleteQuota(name: string, options: DeleteQuotaOptions = {}, ...extra: unknown[]): Promise<boolean> {
    return this.#quotas.delete(name, destructiveOptions('deleteQuota', options, extra, QUOTA))
  }

  /** Reads a quota's specification and balance. Resolves with null if it does not exist. */
  async getQuota(name: string, options: WaitOptions = {}): Promise<QuotaInfo | null> {
    return this.#quotas.get(name, options)
  }

  /** Lists quotas, ordered by name. */
  async listQuotas(options: QuotaListOptions = {}): Promise<QuotaPage> {
    return this.#quotas.list(options)
  }

  /**
   * Lists the busiest keys of a per-key quota, busiest first, and the use of its total. `topKeys(name, 10, options)` is
   * the same as `topKeys(name, { limit: 10, ...options })`.
   */
  async topKeys(name: string, options: TopKeysOptions | number = {}, others: WaitOptions = {}): Promise<TopKeys> {
    const own = typeof options === 'number' ? { limit: options } : options
    // A spread would hide options that are not an object.
    for (const given of [own, others]) checkOptionNames('topKeys', given, TOP_OPTIONS)
    return this.#quotas.top(name, { ...others, ...own })
  }

  /** Reads a key's limits and usage in a per-key quota, and takes nothing. Every member returns the leader's view. */
  async getKey(name: string, key: string, options: AdmitOptions = {}): Promise<BillableKeyState> {
    return this.#quotas.getKey(name, key, options)
  }

  /**
   * Refills a key's rates, and moves its usage in the current windows from `used` to `cleared`, where it can still be
   * billed.
   *
   * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if the quota has no allowance for the period in `only`.
   * @example
   * ```ts
   * await client.resetKey('api', 'customer-42', { only: 'rates' })
   * ```
   */
  resetKey(name: string, key: string, options?: ResetOptions): Promise<KeyInfo>
  async resetKey(name: string, key: string, options: ResetOptions = {}, ...extra: unknown[]): Promise<KeyInfo> {
    return this.#quotas.resetKey(name, key, destructiveOptions('resetKey', options, extra, KEY))
  }

  /**
   * Assigns one of the quota's `plans` to a key. That plan then overrides the one that a take names. Null removes the
   * assignment. Null or another plan also removes the key's pending plan.
   *
   * With `atRenewal`, the change is pending until the key's allowance renews, and the result is a {@link KeyPlanResult}.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`, or `QUOTA_CONFLICT` if the quota lacks the plan. With `atRenewal`,
   * `INVALID_ARGUMENT` if it has no allowances.
   * @example
   * ```ts
   * const { pendingPlan }: KeyPlanResult = await client.setKeyPlan('api', 'customer-42', null, { atRenewal: true })
   * ```
   */
  // biome-ignore lint/suspicious/noExplicitAny: any other type would reject released mocks, wrappers or callers.
  async setKeyPlan(name: string, key: string, plan: string | null, options: KeyPlanOptions = {}): Promise<any> {
    return this.#quotas.setKeyPlan(name, key, plan, options)
  }

  /**
   * Sets the day on which a key's months start, from 1 to 31. Shorter months use their last day. Null restores the 1st.
   * If the key has usage in its current month, the change takes effect when that ends.
   */
  async setKeyAnchor(name: string, key: string, anchor: number | null, options: WaitOptions = {}): Promise<void> {
    return setKeyAnchor(this.#core, name, key, anchor, options)
  }

  /**
   * Ends a key's current month now, and starts one under `plan`, anchored on today. The month that ended stays in the
   * usage report under its own plan. Later months start without a call.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`, `INVALID_ARGUMENT` if the quota lacks the plan or a monthly
   * allowance, or `LIMIT_REACHED` if there is no room for the change.
   * @example
   * ```ts
   * await client.subscribe('api', 'customer-42', { plan: 'pro', idempotencyKey: 'payment-981' })
   * ```
   */
  async subscribe(name: string, key: string, options: SubscribeOptions): Promise<Subscription> {
    // A call that fails may still have been executed.
    return subscribe(this.#core, name, key, options).finally(() => this.#quotas.wake(name, key))
  }

  /**
   * Adds tokens to a key's allowances until their current windows end. A negative number takes granted tokens back.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`, or `INVALID_ARGUMENT` if the quota has no such allowance.
   * @example
   * ```ts
   * await client.grantTokens('api', 'customer-42', 500, { per: 'month', idempotencyKey: 'payment-981' })
   * ```
   */
  async grantTokens(name: string, key: string, tokens: number, options: GrantOptions = {}): Promise<GrantResult> {
    const result = await grantTokens(this.#core, name, key, tokens, options)
    this.#quotas.wake(name, key)
    return result
  }

  /**
   * Lists the usage that a quota's allowances have counted, ordered by key. All pages of a listing show the
   * same windows, even if one ends meanwhile. Each row, and each of its `plans`, has the `billable` tokens.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`, or `INVALID_ARGUMENT` for a shared quota that has no records of keys,
   * and for ended windows of a period that is not counted.
   * `USAGE_DROPPED`, with `completeSince`, if a window that was asked for had usage and is no longer kept.
   * @example
   * ```ts
   * const { usage } = await client.listUsage('api', { endedSince: new Date('2031-02-01'), per: 'month' })
   * ```
   */
  async listUsage(name: string, options: UsageListOptions = {}): Promise<BillableUsagePage> {
    return listUsage(this.#core, name, options)
  }

  /**
   * Lists the keys that were given a plan with `setKeyPlan()` or an anchor with `setKeyAnchor()`, ordered
   * by key.
   *
   * @throws {@link LeaseholdError} `QUOTA_NOT_FOUND`.
   * @example
   * ```ts
   * const { assignments } = await client.listAssignments('api')
   * ```
   */
  async listAssignments(name: string, options: AssignmentListOptions = {}): Promise<AssignmentPage> {
    return listAssignments(this.#core, name, options)
  }

  /**
   * Returns the handle for a pool, used to route tenants to workers or to join as a worker. The same name returns the
   * same object. It does not contact the cluster until it is used.
   *
   * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if the client already has 64 pools, or this pool already has a
   * different `file`.
   * @example
   * ```ts
   * const pool = client.pool('renderers')
   * await pool.ready()
   * const { workers } = pool.shardOf('tenant-7')
   * ```
   */
  pool(name: string, options: PoolOptions = {}): Pool {
    return this.#pools.pool(name, options)
  }

  /**
   * Creates a pool or replaces its whole specification. Omitted fields get their defaults.
   *
   * @returns The pool's version.
   * @throws {@link LeaseholdError} `VERSION_CHANGED` if `ifVersion` does not match, or `POOL_CONFLICT` if the change
   * does not fit the pool's current state.
   * @example
   * ```ts
   * await client.setPool('renderers', { shardSize: 2 })
   * ```
   */
  async setPool(name: string, spec: PoolInput = {}, options: PoolChangeOptions = {}): Promise<number> {
    return this.#pools.set(name, spec, options)
  }

  /**
   * Changes only the fields that `update` names, like {@link Client.updateQuota}. It needs `pool:read` and `pool:set`.
   * It can time out while workers keep joining or leaving.
   *
   * @returns The pool's version.
   * @throws {@link LeaseholdError} `POOL_NOT_FOUND`, `POOL_CONFLICT`, or `VERSION_CHANGED` if `ifVersion` does not match.
   * @example
   * ```ts
   * await client.updatePool('renderers', { workersMax: 200 })
   * ```
   */
  async updatePool(name: string, update: PoolInput, options: UpdateOptions = {}): Promise<number> {
    return this.#pools.update(name, update, options)
  }

  /**
   * Deletes a pool with all its workers and shards.
   *
   * @returns False if it did not exist.
   * @throws {@link LeaseholdError} `VERSION_CHANGED` if `ifVersion` does not match.
   */
  deletePool(name: string, options?: PoolChangeOptions): Promise<boolean>
  async deletePool(name: string, options: PoolChangeOptions = {}, ...extra: unknown[]): Promise<boolean> {
    return this.#pools.delete(name, destructiveOptions('deletePool', options, extra, POOL))
  }

  /** Reads a pool's specification, worker counts and crashes. Resolves with null if it does not exist. */
  async getPool(name: string, options: WaitOptions = {}): Promise<PoolDetails | null> {
    return this.#pools.get(name, options)
  }

  /** Lists pools, ordered by name. */
  async listPools(options: PoolListOptions = {}): Promise<PoolPage> {
    return this.#pools.list(options)
  }

  /** Returns a frozen snapshot of the client's counters and current state. Does no I/O. */
  stats(): ClientStats {
    const { calls, connections, stats, retryController } = this.#core
    const { requests, attempts, retries, heldBack, opened, failed } = stats
    return Object.freeze({
      requests,
      attempts,
      retries,
      heldBack,
      refusals: Object.freeze({ ...stats.refusals }),
      inFlight: calls.size,
      budgets: Object.freeze({
        requests: Math.floor(retryController.requests.tokens),
        renewals: Math.floor(retryController.renewals.tokens),
      }),
      connections: Object.freeze({ endpoint: connections.connectedEndpoint, opened, failed }),
      caches: Object.freeze({
        leases: Object.freeze({ ...stats.leases, entries: this.#leaseReader.size }),
        shards: Object.freeze({ ...stats.shards, entries: this.#pools.size }),
      }),
    })
  }
}

/** Adds the receivers for watches, pauses and pool maps to the layers that every client has. */
export function assembleWithStreams(setup: Setup): ClientCore {
  const watches = new WatchRegistry()
  const poolFrames = new PoolFrameRouter(setup.warn)
  const quotas: ClientCore['quotas'] = { api: null }
  const core = assemble(setup, {
    pushes: { ...watches.pushes, paused: (quota, pausedMs) => quotas.api?.paused(quota, pausedMs) },
    poolFrame: (frame) => poolFrames.route(frame),
    connectedDuringPause: (quota) => quotas.api?.connectedDuringPause(quota),
    lost() {
      watches.lost()
      quotas.api?.connectionLost()
    },
    hasPools: () => poolFrames.hasReceivers,
    corrections: () => corrections,
  })
  const corrections: Corrections = new Corrections(core, (watcher) => setup.environment.watchExit?.(watcher))
  const cancels = new TakeCancels(core.clocks, corrections)
  const reassemble = (): ClientCore => assembleWithStreams(setup)
  const backlog = new Backlog(core)
  core.calls.onLateReply = (id, code) => backlog.lateReply(id, code)
  const breaker = new Breaker({ ...core, backlog }, setup.config.endpoints)
  return {
    ...core,
    watches,
    poolFrames,
    quotas,
    cancels,
    corrections,
    spare: new SpareSession(core.session, reassemble),
    backlog,
    breaker,
    reassemble,
  }
}

/**
 * Creates a client. It opens no connection and starts no timer until it is first used, and keeps the process alive only
 * while a caller is waiting for something.
 *
 * @param options - Without `endpoints`, the address, credential and TLS files come from `LEASEHOLD_URL` and the CLI's other
 * environment variables. See {@link CreateClientOptions.endpoints}.
 * @param environment - Replaces clocks, sockets, randomness and environment variables, for tests and simulations.
 * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if an option or a variable is invalid, an option is unknown, or a
 * file cannot be read.
 * @example
 * ```ts
 * const client = createClient({ endpoints: ['http://127.0.0.1:7420'], name: 'billing' })
 * await client.withLease('billing/invoices', { ttl: '30s' }, (lease) => doWork(lease.token))
 * await client.close()
 * ```
 */
export const createClient: ClientFactory<Client> = function createClient(
  options: CreateClientOptions = {},
  environment = systemEnvironment,
) {
  return new Client(assembleWithStreams(prepare(options, environment)))
}
