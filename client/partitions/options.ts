/** The arguments of `partitions()`, and their validation. */

import { checkInteger, type Duration, describe, LIMITS, workersNameOf } from '@leasehold/protocol/core'
import { checked, invalidArgument } from '../errors.js'
import { type AcquireArgs, type AcquireDeps, checkAcquire } from '../lease/acquire.js'
import type { Lease } from '../lease/lease.js'
import { parseRenewalLimit, type RenewalLimit } from '../lease/renewal-limit.js'
import { checkNotGenerator, checkWork } from '../lease/with-lease.js'
import type { RenewalOptions } from '../types.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { checkCount, GROUP_SIZE_MAX, workerMetaOf } from './shares.js'

/**
 * What follows a round of {@link PartitionWork}: another at once, another after a pause of at most 1 s, or the shutdown
 * of this worker with all its partitions.
 */
export type PartitionDecision = 'again' | 'idle' | 'stop'

/**
 * One round of work on one partition, such as one batch. `signal` aborts when the partition must move or is lost, when
 * `renewFor` has passed, and at shutdown. `state` is the result of `setup`.
 */
export type PartitionWork<State = undefined, Decision extends PartitionDecision = PartitionDecision> = (
  partition: number,
  lease: Lease,
  signal: AbortSignal,
  state: State,
) => Promise<Decision> | Decision

/** Options of `partitions()`. A tenure is the time for which one worker owns one partition under one fencing token. */
export interface PartitionOptions<State = undefined> extends RenewalOptions {
  /** The number of partitions: 1 to 1,000. A worker stands by while the group's oldest worker has another count. */
  readonly count: number
  /**
   * How long the partitions of a crashed worker stay unavailable: 100 ms to 1 day.
   * @defaultValue `'10s'`
   */
  readonly ttl?: Duration | undefined
  /**
   * The longest that a round, `setup` or `cleanup` may take: 1 ms to 365 days. A longer call ends the tenure. It also
   * fails, unless it is a round that returns `'again'` before its lease expires.
   * @defaultValue `'5m'`, or `ttl` if that is longer, counted from that call's last `ensure()` or `renew()`
   */
  readonly renewFor?: Duration | undefined
  /**
   * The most calls of `work`, `setup` and `cleanup` that run at once in this worker: 1 to 1,000. The other partitions wait
   * their turn, and are renewed meanwhile. A call stops counting once its partition has expired.
   * @defaultValue one for each partition
   */
  readonly concurrency?: number | undefined
  /**
   * The worker's name in the console and in `lease get`.
   * @defaultValue the client's `holder`
   */
  readonly holder?: string | undefined
  /** Aborting it stops this worker, as `close({ drain })` does. */
  readonly signal?: AbortSignal | undefined
  /**
   * Called before the first round of each tenure, for example to load a checkpoint. If it throws, it is retried like a
   * round. Its signal aborts when the tenure is about to end.
   */
  readonly setup?: ((partition: number, lease: Lease, signal: AbortSignal) => Promise<State> | State) | undefined
  /**
   * Called after the last round of each tenure whose `setup` succeeded, before the release. It is also called if the
   * lease has ended, which `lease.lost` shows.
   */
  readonly cleanup?: ((partition: number, lease: Lease, state: State) => unknown) | undefined
  /**
   * Receives errors of the work, lost partitions, failed requests, and the reason why this worker stands by. `partition`
   * is null if the error concerns the whole worker. If it throws, the worker shuts down and rejects with that error. A
   * new worker's wait after a crash is always a process warning instead.
   * @defaultValue emits a process warning
   */
  readonly onError?: ((error: unknown, partition: number | null) => void) | undefined
}

const OPTIONS: KnownOptions<PartitionOptions> = {
  count: true,
  ttl: true,
  renewFor: true,
  renewOnUse: true,
  concurrency: true,
  holder: true,
  signal: true,
  setup: true,
  cleanup: true,
  onError: true,
}

const NAME_BYTES_MAX = LIMITS.nameBytesMax - workersNameOf('').length

/** The validated arguments. */
export interface PartitionArgs<State> extends Omit<PartitionOptions<State>, 'ttl' | keyof RenewalOptions | 'holder'> {
  readonly name: string
  /** Of each call. Null with `renewOnUse`. */
  readonly limit: RenewalLimit | null
  /** The acquire of one partition. */
  readonly slot: AcquireArgs
  /** The acquire that joins the group. */
  readonly membership: AcquireArgs
  readonly work: PartitionWork<State>
}

/** Throws INVALID_ARGUMENT or TOO_LARGE. */
export function checkPartitions<State>(
  deps: AcquireDeps,
  name: string,
  options: PartitionOptions<State>,
  work: PartitionWork<State>,
): PartitionArgs<State> {
  checkWork(work)
  checkOptionNames<PartitionOptions<State>>('partitions', options, OPTIONS)
  const count = checkCount(options?.count)
  const { ttl, holder, concurrency, signal, setup, cleanup, onError } = options
  for (const [option, value] of Object.entries({ setup, cleanup, onError })) {
    if (value === undefined) continue
    if (typeof value !== 'function') throw invalidArgument(`${option} must be a function, not ${describe(value)}`)
    if (option !== 'setup') checkNotGenerator(value, option)
  }
  if (signal !== undefined && typeof signal?.addEventListener !== 'function')
    throw invalidArgument('signal must be an AbortSignal, such as the signal property of an AbortController')
  if (concurrency !== undefined) checked(() => checkInteger(concurrency, 'concurrency', 1, GROUP_SIZE_MAX))
  const slot: AcquireArgs = { ...checkAcquire(deps, name, { ttl, holder, slots: count }), record: 'partition' }
  if (Buffer.byteLength(name) > NAME_BYTES_MAX)
    throw invalidArgument(`name must be at most ${NAME_BYTES_MAX} bytes, because the workers hold NAME/workers`)
  const joining = { ttl, holder, slots: GROUP_SIZE_MAX, meta: workerMetaOf(count) }
  const membership: AcquireArgs = { ...checkAcquire(deps, workersNameOf(name), joining), record: 'workers' }
  const limit = parseRenewalLimit(options, LIMITS.roundRenewForMsDefault)
  return { name, count, slot, membership, limit, concurrency, signal, setup, cleanup, onError, work }
}
