/** Pool membership from the worker's side. A worker holds a grant on its id, with the same rules as a lease. */

import {
  checkBoolean,
  checkName,
  checkTtlMs,
  checkWaitMs,
  checkWorkerMeta,
  durationMs,
  ERRORS,
  HELD,
  LIMITS,
  type LossReason,
  WORKER_OPS,
  type WorkerExit,
} from '@leasehold/protocol'
import { abortedError, checked, LeaseHeldError } from '../errors.js'
import type { EventLoopTurns } from '../lease/event-loop-turns.js'
import { Grant, type GrantDeps } from '../lease/grant.js'
import type { GrantTable } from '../lease/grant-table.js'
import { DISPOSE_MS } from '../lease/release.js'
import { claim, startRenewal } from '../lease/renewals.js'
import { parseCallOptions, type RpcDeps, WAIT_OPTIONS } from '../rpc/call-options.js'
import { grantError, sendRequest } from '../rpc/request.js'
import { type SleepDeps, sleep } from '../time/sleep.js'
import type { KnownOptions } from '../util/unknown-options.js'
import type { JoinOptions, LeaveOptions } from './types.js'
import { JOIN, WorkerType } from './worker-requests.js'

export const JOIN_OPTIONS: KnownOptions<JoinOptions> = {
  ...WAIT_OPTIONS,
  zone: true,
  weight: true,
  ttl: true,
  wait: true,
  meta: true,
  takeover: true,
}
const LEAVE_OPTIONS: KnownOptions<LeaveOptions> = { ...WAIT_OPTIONS, keepPlace: true }
/** The minimum time between attempts to join under an id that is taken. */
const RETRY_MS_MIN = 100

export interface PoolWorkerDeps extends RpcDeps, GrantDeps, SleepDeps {
  readonly connections: GrantDeps['connections']
  /** The client's name. */
  readonly name: string
  readonly grants: GrantTable
  readonly turns: EventLoopTurns
}

/**
 * This process's membership in a pool, as returned by `Pool.join()`. Nothing checks in for it in the background, so a
 * worker that is stuck is marked down and others serve its tenants.
 */
export class PoolWorker implements AsyncDisposable {
  readonly #deps: PoolWorkerDeps
  readonly #grant: Grant
  /** The zone that the worker joined. */
  readonly zone: string
  /** The first call of `leave()` decides this. Null until then. */
  #keepPlace: boolean | null = null

  /** Internal. Use `Pool.join()`. */
  constructor(deps: PoolWorkerDeps, grant: Grant, zone: string) {
    this.#deps = deps
    this.#grant = grant
    this.zone = zone
  }

  /** Internal. */
  static grantOf(worker: PoolWorker): Grant {
    return worker.#grant
  }

  /** The name of the pool. */
  get pool(): string {
    return this.#grant.info.worker!.pool
  }
  /** The worker's id. */
  get id(): string {
    return this.#grant.info.worker!.id
  }
  /** The fencing token. A later process with the same id has a higher one. */
  get token(): number {
    return this.#grant.info.token
  }
  /** How long the membership lasts after each check-in. */
  get ttlMs(): number {
    return this.#grant.info.ttlMs
  }
  /** Why the membership ended, or null if no end has been noticed yet. Reading it does not check the clock. */
  get lost(): LossReason | null {
    return this.#grant.handle.lossReason
  }

  /** Whole milliseconds until the worker is lost unless it checks in, or 0 once it is. No I/O; never throws. */
  remainingMs(): number {
    return this.#grant.handle.remainingMs()
  }

  /**
   * Reports that the worker is making progress. Call it from the work loop, as often as you like. It does no I/O while
   * at least half of the TTL is left. After that it starts a renewal, without waiting for it.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` once another process may have the id. Join again.
   */
  checkIn(): void {
    const grant = this.#grant
    const leftMs = grant.handle.remainingMs()
    if (leftMs === 0) throw grant.handle.lost
    if (leftMs < grant.info.ttlMs / 2 && grant.renewals.inFlight === null) startRenewal(this.#deps, grant, leftMs)
  }

  /**
   * Like {@link PoolWorker.checkIn}, for use between synchronous steps: it also lets the event loop run, without which no
   * check-in completes.
   *
   * @throws {@link LeaseLostError} `LEASE_LOST` once another process may have the id. Join again.
   */
  async ensure(): Promise<void> {
    const { turns } = this.#deps
    this.checkIn()
    if (!turns.isBlocked(this.#grant)) return
    await turns.pause(this.remainingMs())
    this.checkIn()
  }

  /**
   * Returns a signal that aborts when the worker expires, leaves, is taken over or is removed by an operator, or its
   * pool is deleted. Its reason is the `LeaseLostError`.
   */
  lostSignal(): AbortSignal {
    return this.#grant.handle.sharedLossSignal()
  }

  /**
   * Leaves the pool. Clients learn of it within a second or two, and may send work until then. A repeated call
   * repeats the first, whatever its `keepPlace`.
   *
   * @returns False if the worker was already lost.
   * @throws {@link LeaseholdError} such as `UNREACHABLE` if there is no reply in time. The client keeps retrying.
   * @example
   * ```ts
   * await worker.leave({ keepPlace: true }) // before a restart
   * ```
   */
  async leave(options: LeaveOptions = {}): Promise<boolean> {
    const callOptions = parseCallOptions(this.#deps, 'leave', options, LEAVE_OPTIONS)
    if (callOptions.signal?.aborted) throw abortedError(callOptions.signal, 'no')
    this.#keepPlace ??= checked(() => checkBoolean(options.keepPlace ?? false, 'keepPlace'))
    return (await this.#grant.release(callOptions, { keepPlace: this.#keepPlace })) === null
  }

  /**
   * Removes the worker from its shards at once. The block may have thrown, so if `leave()` was not called, the worker
   * leaves a tombstone that counts against `replacementsMax` (protocol/spec/pools.md#containment). Waits at most 2 s
   * and never throws.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#keepPlace !== null) await this.leave({ timeout: DISPOSE_MS }).catch(() => {})
    // A lost worker is left to expire. Otherwise, after an outage, a whole fleet would leave its shards just before it
    // joins again.
    else if (this.#grant.handle.remainingMs() > 0)
      await this.#grant.release({ timeoutMs: DISPOSE_MS }, { disposed: true }).catch(() => {})
  }
}

/** The latest grant of each id that was joined through one Pool. */
export interface JoinedGrants {
  get(id: string): Grant | undefined
  set(id: string, grant: Grant): unknown
}

/** Implements `Pool.join`. `exit` is how the worker leaves if its client is closed. */
export async function joinPool(
  deps: PoolWorkerDeps,
  pool: string,
  id: string,
  options: JoinOptions,
  joined: JoinedGrants,
  exit: WorkerExit = {},
): Promise<PoolWorker> {
  const { waitMs, ...args } = checked(() => checkJoin(deps, pool, id, options))
  const { signal } = options
  const untilMs = deps.clocks.monotonicMs() + waitMs
  for (;;) {
    const joining = joinOrTakeOver(deps, { ...args, exit }, joined.get(id)).then((grant) => {
      joined.set(id, grant)
      return new PoolWorker(deps, grant.register(), args.zone)
    })
    deps.grants.track('join', joining)
    try {
      return await joining
    } catch (error) {
      const leftMs = untilMs - deps.clocks.monotonicMs()
      if (!(error instanceof LeaseHeldError) || leftMs <= 0) throw error
      await sleep(deps, Math.min(leftMs, Math.max(error.remainingMs, RETRY_MS_MIN)), signal)
    }
  }
}

/**
 * Joins, superseding this process's own previous grant if necessary. Cluster time stops during an outage, so the
 * cluster may still hold a grant that has ended locally.
 */
async function joinOrTakeOver(deps: PoolWorkerDeps, args: JoinArgs, previous: Grant | undefined): Promise<Grant> {
  try {
    return await join(deps, args, undefined)
  } catch (held) {
    const endedOnlyLocally = () => previous?.handle.remainingMs() === 0 && previous.state.grant !== 'gone'
    if (!(held instanceof LeaseHeldError) || !endedOnlyLocally()) throw held
    return join(deps, args, previous!.info.token)
  }
}

function checkJoin(deps: PoolWorkerDeps, pool: string, id: string, options: JoinOptions) {
  const callOptions = parseCallOptions(deps, 'join', options, JOIN_OPTIONS)
  const { zone, weight } = WORKER_OPS.workerJoin.fields
  return {
    pool: checkName(pool, 'pool'),
    id: checkName(id, 'id'),
    zone: zone.check(options.zone ?? zone.default, 'zone'),
    weight: weight.check(options.weight ?? weight.default, 'weight'),
    ttlMs: checkTtlMs(durationMs(options.ttl ?? LIMITS.ttlMsDefault, 'ttl'), 'ttl'),
    waitMs: checkWaitMs(durationMs(options.wait ?? 0, 'wait'), 'wait'),
    meta: (options.meta ?? null) === null ? undefined : checkWorkerMeta(options.meta),
    takeover: checkBoolean(options.takeover ?? false, 'takeover'),
    callOptions,
  }
}

type JoinArgs = Omit<ReturnType<typeof checkJoin>, 'waitMs'> & { readonly exit: WorkerExit }

async function join(
  deps: PoolWorkerDeps,
  { pool, id, zone, weight, ttlMs, meta, takeover, callOptions, exit }: JoinArgs,
  supersedes: number | undefined,
): Promise<Grant> {
  const name = `worker ${id} of ${pool}`
  const grant = await sendRequest(deps, callOptions, {
    operation: WORKER_OPS.workerJoin,
    type: JOIN,
    args: { name: pool, worker: id, zone, weight, ttlMs, supersedes, meta, takeover },
    ok: (granted, mark) => {
      const { token } = granted
      const info = { name, token, holder: deps.name, meta: null, ttlMs, worker: { pool, id } }
      const grant = new Grant(deps, info, mark, new WorkerType(exit))
      grant.renewed(mark, granted)
      return grant
    },
    error: (code, fields) => {
      if (code !== ERRORS.LEASE_HELD.wire) throw grantError(name, code, fields)
      const held = HELD.decode(fields)
      throw new LeaseHeldError(name, held.holder, held.remainingMs, held.meta)
    },
  })
  return grant.usable ? grant : claim(deps, grant, ttlMs, callOptions.signal)
}
