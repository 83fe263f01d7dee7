/** The full client: leases, plus reads, watches, quotas and pools. Each method delegates to the module that implements it. */

import { checkName, OP, type RevokedFields } from '@leasehold/protocol'
import { assemble, type Core, prepare, type Setup } from './core/assemble.js'
import { type Environment, systemEnvironment } from './core/environment.js'
import { checked } from './errors.js'
import { LeaseReader } from './lease/lease-reader.js'
import { LeaseClient } from './lease-client.js'
import { PoolFrameRouter } from './pool/frame-router.js'
import type { Pool } from './pool/pool.js'
import { PoolApi } from './pool/pool-api.js'
import type { PoolChangeOptions, PoolInfo, PoolInput, PoolListOptions, PoolOptions, PoolPage } from './pool/types.js'
import type { Quota } from './quota/quota.js'
import { QuotaApi } from './quota/quota-api.js'
import type {
  Admission,
  AdmitOptions,
  KeyInfo,
  QuotaInfo,
  QuotaInput,
  QuotaItem,
  QuotaListOptions,
  QuotaPage,
  TopKeys,
  TopKeysOptions,
} from './quota/types.js'
import { parseCallOptions } from './rpc/call-options.js'
import { okOrNull, sendMutation } from './rpc/request.js'
import type { ClientStats } from './stats/types.js'
import type {
  ClientOptions,
  GetOptions,
  HistoryOptions,
  HistoryPage,
  LeaseInfo,
  LeasePage,
  ListOptions,
  WaitOptions,
  WatchOptions,
} from './types.js'
import { history } from './watch/history.js'
import { Watch } from './watch/watch.js'
import { WatchRegistry } from './watch/watch-registry.js'

interface ClientCore extends Core {
  readonly watches: WatchRegistry
  readonly poolFrames: PoolFrameRouter
  readonly reassemble: () => ClientCore
}

export class Client extends LeaseClient {
  readonly #core: ClientCore
  readonly #leaseReader: LeaseReader
  readonly #quotas: QuotaApi
  readonly #pools: PoolApi

  /** Use `createClient`. */
  constructor(core: ClientCore) {
    super(core, () => Promise.all([this.#quotas.close(), this.#pools.close()]))
    this.#core = core
    this.#leaseReader = new LeaseReader(core)
    this.#quotas = new QuotaApi(core)
    this.#pools = new PoolApi(core)
  }

  /** Ends whatever grant the name has: for operators. Null where there was none; else the token that was ended. */
  async revoke(name: string, options: WaitOptions = {}): Promise<number | null> {
    const callOptions = parseCallOptions(this.#core, 'revoke', options)
    const args = checked(() => [checkName(name, 'name')])
    const read = okOrNull('LEASE_NOT_FOUND', ([token]: RevokedFields) => token as number)
    return sendMutation(this.#core, { op: OP.revoke, args, read }, callOptions)
  }

  /** The lease of this name as the cluster knows it, or null where nobody has it. */
  async get(name: string, options: GetOptions = {}): Promise<LeaseInfo | null> {
    return this.#leaseReader.get(name, options)
  }

  /** One page of leases, by name. */
  async list(options: ListOptions = {}): Promise<LeasePage> {
    return this.#leaseReader.list(options)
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
  async setQuota(name: string, spec: QuotaInput, options: WaitOptions = {}): Promise<number> {
    return this.#quotas.set(name, spec, options)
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
  async setPool(name: string, spec: PoolInput = {}, options: PoolChangeOptions = {}): Promise<number> {
    return this.#pools.set(name, spec, options)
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

/** Adds the receivers for watches and pool maps to the layers that every client has. */
function assembleWithStreams(setup: Setup): ClientCore {
  const watches = new WatchRegistry()
  const poolFrames = new PoolFrameRouter(setup.warn)
  const core = assemble(setup, {
    push: (push) => watches.push(push),
    poolFrame: (frame) => poolFrames.route(frame),
    lost: () => watches.lost(),
    hasPools: () => poolFrames.hasReceivers,
  })
  return { ...core, watches, poolFrames, reassemble: () => assembleWithStreams(setup) }
}

export function createClient(options: ClientOptions, environment: Environment = systemEnvironment): Client {
  return new Client(assembleWithStreams(prepare(options, environment)))
}
