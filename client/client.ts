/**
 * The client of a cluster. Creating one opens nothing and starts no timer; it connects when it is first used, and holds
 * no process alive but for what somebody waits for.
 */
import { checkName, checkToken, ERRORS, OP, type RevokedFields, type TimeFields } from '@leasehold/protocol'
import { assemble } from './core/assemble.js'
import { parseCallOptions } from './core/call-options.js'
import { checkOptions } from './core/config.js'
import type { Core } from './core/context.js'
import { systemWorld, type World } from './core/environment.js'
import { heedOptions, type Known } from './core/unknown-options.js'
import { aborted, checked, LeaseHeldError } from './errors.js'
import { acquire, checkAcquire } from './lease/acquire.js'
import { Grant, type GrantDeps } from './lease/grant.js'
import { type LeadOptions, lead, type Work } from './lease/lead.js'
import { DISPOSE_MS, Lease } from './lease/lease.js'
import { list, Reads } from './lease/reads.js'
import { giveBack } from './lease/release.js'
import { claim } from './lease/renewals.js'
import { checkWork, runWithLease, type UnderLease } from './lease/with-lease.js'
import type { Pool } from './pool/pool.js'
import { ClientPools } from './pool/pool-api.js'
import type { PoolChangeOptions, PoolInfo, PoolListOptions, PoolOptions, PoolPage, PoolWish } from './pool/types.js'
import type { Quota } from './quota/quota.js'
import { ClientQuotas } from './quota/quota-api.js'
import type {
  Admission,
  AdmitOptions,
  KeyInfo,
  QuotaInfo,
  QuotaItem,
  QuotaListOptions,
  QuotaPage,
  QuotaWish,
  TopKeys,
  TopKeysOptions,
} from './quota/types.js'
import { change } from './rpc/mutation.js'
import { ask, isOk, outcomeError } from './rpc/request.js'
import { statsOf } from './stats/snapshot.js'
import type { ClientStats } from './stats/types.js'
import { Timeout } from './time/timer-wheel.js'
import { TlsContext } from './transport/tls-context.js'
import type {
  AcquireOptions,
  ClientOptions,
  CloseOptions,
  GetOptions,
  HistoryOptions,
  HistoryPage,
  LeaseInfo,
  LeasePage,
  ListOptions,
  TryAcquireOptions,
  WaitOptions,
  WatchOptions,
} from './types.js'
import { history } from './watch/history.js'
import { Watch } from './watch/watch.js'

const CLOSE_OPTIONS: Known<CloseOptions> = { release: true }

/** The longest that close() waits for the cluster. */
const GOODBYE_MS = 1_000
/** The same if it releases leases, which includes waiting for the work under them to stop. */
const GIVE_BACK_MS = 2_000

export class Client implements AsyncDisposable {
  readonly #core: Core
  readonly #grantParts: GrantDeps
  readonly #reads: Reads
  readonly #quotas: ClientQuotas
  readonly #pools: ClientPools
  #closed: Promise<void> | null = null

  /** See createClient. */
  constructor(core: Core) {
    this.#core = core
    this.#grantParts = {
      ...core,
      heeded: (grant) => core.heed.add(grant),
      ended: (grant) => {
        core.journal.lease(grant.is, grant.lossReason!)
        core.grants.remove(grant)
        core.heed.remove(grant)
      },
    }
    this.#reads = new Reads(core)
    this.#quotas = new ClientQuotas(core)
    this.#pools = new ClientPools(core)
  }

  /** The name that leases are held under, unless an acquire says otherwise. */
  get holder(): string {
    return this.#core.holder
  }

  /** Whether close() has been called. */
  get closed(): boolean {
    return this.#core.closing.signal.aborted
  }

  /** Resolves once a member answers. Not needed: everything connects by itself. */
  async ready(options: WaitOptions = {}): Promise<void> {
    const asked = parseCallOptions(this.#core, 'ready', options)
    const read = (_: number, fields: readonly unknown[]) => this.#core.session.learn((fields as TimeFields)[0])
    await ask(this.#core, { op: OP.time, body: () => [], read }, asked)
  }

  /** The lease; waits in the queue for `wait`, then throws LeaseHeldError. */
  async acquire(name: string, options: AcquireOptions = {}): Promise<Lease> {
    return acquire(this.#core, this.#grantParts, checkAcquire(this.#core, name, options))
  }

  /** The lease, or null where somebody else has it. */
  async tryAcquire(name: string, options: TryAcquireOptions = {}): Promise<Lease | null> {
    try {
      return await this.acquire(name, options)
    } catch (error) {
      if (error instanceof LeaseHeldError) return null
      throw error
    }
  }

  /**
   * Acquires, runs the work, and releases whatever happens. The work is to check the lease, or to heed the signal, which fires when the lease is lost
   * or the caller's signal does. Work that came to its end after the lease did: LeaseLostError.
   */
  async withLease<T>(name: string, options: AcquireOptions, work: UnderLease<T>): Promise<T> {
    checkWork(work)
    const lease = await this.acquire(name, options)
    // Not `await using`: after finish() it would wait for an unanswered release a second time.
    const result = await runWithLease(this.#core, lease, options.signal, work).catch(async (error: unknown) => {
      await lease[Symbol.asyncDispose]()
      throw error
    })
    await lease.finish({ timeout: DISPOSE_MS })
    return result
  }

  /** Leads under the name until the work says 'stop' or the signal fires. See lease/lead.ts. */
  async lead(name: string, options: LeadOptions, work: Work): Promise<void> {
    checkWork(work)
    const { min: _min, onError: _onError, ...wanted } = options
    checkAcquire(this.#core, name, wanted)
    await lead(this.#core, name, (waiting) => this.acquire(name, waiting), options, work)
  }

  /**
   * A lease object for a grant whose token is known from elsewhere: renews it, so that its validity counts from now.
   * LeaseLostError where the grant has ended. It must be used in one place only; the token is the grant.
   */
  async resume(name: string, token: number, options: WaitOptions = {}): Promise<Lease> {
    const core = this.#core
    const { signal, timeoutMs } = parseCallOptions(core, 'resume', options)
    if (signal?.aborted) throw aborted(signal, 'no')
    const is = checked(() => ({
      name: checkName(name, 'name'),
      token: checkToken(token),
      holder: core.holder,
      meta: null,
      ttlMs: 0,
    }))
    const grant = await claim(core, new Grant(this.#grantParts, is, core.timeline.mark()), timeoutMs, signal)
    return new Lease(core, grant)
  }

  /** Ends whatever grant the name has: for operators. Null where there was none; else the token that was ended. */
  async revoke(name: string, options: WaitOptions = {}): Promise<number | null> {
    const core = this.#core
    const asked = parseCallOptions(core, 'revoke', options)
    const checkedName = checked(() => checkName(name, 'name'))
    const read = (code: number, fields: readonly unknown[]) => {
      if (isOk(code)) return (fields as RevokedFields)[0] as number
      if (code === ERRORS.LEASE_NOT_FOUND.wire) return null
      throw outcomeError(code, fields)
    }
    return change(core, { op: OP.revoke, wanted: [checkedName], read }, asked)
  }

  /** The lease of this name as the cluster knows it, or null where nobody has it. */
  async get(name: string, options: GetOptions = {}): Promise<LeaseInfo | null> {
    return this.#reads.get(name, options)
  }

  /** One page of leases, by name. */
  async list(options: ListOptions = {}): Promise<LeasePage> {
    return list(this.#core, options)
  }

  /** Changes of leases from now on, or from a cursor. Throws CURSOR_COMPACTED where it cannot go on. */
  watch(options: WatchOptions = {}): Watch {
    return new Watch(this.#core, options)
  }

  /** The audit, page by page, to its end. */
  history(options: HistoryOptions = {}): AsyncGenerator<HistoryPage, void, undefined> {
    return history(this.#core, options)
  }

  /** The quota of this name, to be taken from by this process: the same object each time. */
  quota(name: string): Quota {
    return this.#quotas.quota(name)
  }

  /** A member's decision about `cost` tokens, for one key of a quota that has a bucket for each; null for an ordinary quota. */
  async admit(name: string, key: string | null = null, cost = 1, options: AdmitOptions = {}): Promise<Admission> {
    return this.#quotas.admit(name, key, cost, options)
  }

  /** A member's decision about several quotas at once: all of it, or nothing. */
  async takeAll(items: readonly QuotaItem[], options: WaitOptions = {}): Promise<Admission> {
    return this.#quotas.takeAll(items, options)
  }

  /** Makes a quota, or changes it as a whole; a change never adds tokens. Returns the version of its specification. */
  async setQuota(name: string, wish: QuotaWish, options: WaitOptions = {}): Promise<number> {
    return this.#quotas.set(name, wish, options)
  }

  /** False where there was none. */
  async deleteQuota(name: string, options: WaitOptions = {}): Promise<boolean> {
    return this.#quotas.delete(name, options)
  }

  /** The quota as the cluster knows it, or null. */
  async getQuota(name: string, options: WaitOptions = {}): Promise<QuotaInfo | null> {
    return this.#quotas.get(name, options)
  }

  /** One page of quotas, by name. */
  async listQuotas(options: QuotaListOptions = {}): Promise<QuotaPage> {
    return this.#quotas.list(options)
  }

  /** The keys of a quota that take most, heaviest first. The limit may also stand alone, in front of the other options. */
  async topKeys(name: string, options: TopKeysOptions | number = {}, others: WaitOptions = {}): Promise<TopKeys> {
    return this.#quotas.top(
      name,
      typeof options === 'number' ? { ...others, limit: options } : { ...others, ...options },
    )
  }

  /** What is left under a key of a quota, and when all of it is there again: the same, whichever member is asked. */
  async getKey(name: string, key: string, options: AdmitOptions = {}): Promise<KeyInfo> {
    return this.#quotas.getKey(name, key, options)
  }

  /** The key begins anew, with a full bucket. */
  async resetKey(name: string, key: string, options: WaitOptions = {}): Promise<KeyInfo> {
    return this.#quotas.resetKey(name, key, options)
  }

  /** The key has this plan of the quota from now on, whatever plan a take names; null: none of its own any more. */
  async setKeyPlan(name: string, key: string, plan: string | null, options: WaitOptions = {}): Promise<void> {
    return this.#quotas.setKeyPlan(name, key, plan, options)
  }

  /** The pool of this name, for those who send work to its workers, and for the workers: the same object each time. */
  pool(name: string, options: PoolOptions = {}): Pool {
    return this.#pools.pool(name, options)
  }

  /** Makes a pool, or changes its specification as a whole: what is left out has its default. Returns its version. */
  async setPool(name: string, wish: PoolWish = {}, options: PoolChangeOptions = {}): Promise<number> {
    return this.#pools.set(name, wish, options)
  }

  /** With all its workers and shards. False where there was none. */
  async deletePool(name: string, options: PoolChangeOptions = {}): Promise<boolean> {
    return this.#pools.delete(name, options)
  }

  /** The pool as the cluster knows it, or null. */
  async getPool(name: string, options: WaitOptions = {}): Promise<PoolInfo | null> {
    return this.#pools.get(name, options)
  }

  /** One page of pools, by name. */
  async listPools(options: PoolListOptions = {}): Promise<PoolPage> {
    return this.#pools.list(options)
  }

  /** What this client has done since it was made, and what it does now, in numbers. Frozen; made when it is asked for. */
  stats(): ClientStats {
    return statsOf(this.#core, this.#reads.size, this.#pools.size)
  }

  /**
   * Fails what is waited for with CLOSED, gives its waits back, and disconnects. Leases are not released, as they may be in
   * use: they end by themselves. With `release` they are, for at most two seconds: they have ended here from the call on, and each is given
   * back once the work under it has stopped. Where it does not, the lease ends by itself. Safe to call twice.
   */
  close(options: CloseOptions = {}): Promise<void> {
    heedOptions(this.#core, 'close', options, CLOSE_OPTIONS)
    this.#closed ??= this.#close(options.release ?? false)
    return this.#closed
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #close(release: boolean): Promise<void> {
    const { atWork, calls, closing, grants, contact, watches, wheel } = this.#core
    closing.abort()
    const held = release ? grants.held() : []
    for (const grant of held) {
      grants.givenUp(grant)
      atWork.whenLeft(grant.is.token, () => {
        giveBack(this.#core, grant, { timeoutMs: GIVE_BACK_MS }).catch(() => {})
      })
    }
    // One timeout covers all steps.
    const timeout = new Timeout(() => {})
    const expired = new Promise<void>((resolve) => {
      timeout.due = () => resolve()
    })
    wheel.start(timeout, held.length > 0 ? GIVE_BACK_MS : GOODBYE_MS)
    await Promise.all([this.#quotas.close(), this.#pools.close()])
    calls.close(false)
    if ((contact.open || held.length > 0) && calls.size + atWork.awaited > 0) {
      const idle = new Promise<void>((resolve) => {
        calls.whenIdle = () => {
          if (atWork.awaited === 0) resolve()
        }
      })
      calls.setAwake(timeout, true)
      await Promise.race([idle, expired])
      calls.setAwake(timeout, false)
    }
    calls.close(true)
    watches.lost()
    await Promise.race([contact.close(), expired.then(() => contact.drop())])
    wheel.clear(timeout)
  }
}

/**
 * A client of the cluster at these endpoints. Throws INVALID_ARGUMENT. `world` replaces clocks, sockets and randomness:
 * for tests and simulations.
 */
export function createClient(options: ClientOptions, world: World = systemWorld): Client {
  const warn = (detail: string) => world.warn?.(detail)
  const config = checkOptions(options, warn)
  if (config.tls === null) return new Client(assemble(config, world))
  const trust = new TlsContext(config.tls, warn, () => world.clocks.monotonicMs())
  return new Client(assemble(config, { ...world, dial: (endpoint, events) => world.dial(endpoint, events, trust) }))
}
