/** The options and the result of `runOnce()`. */

import { checkInteger, checkMs, type Duration, durationMs, LIMITS } from '@leasehold/protocol/core'
import { checked, invalidArgument, type JobFailure } from '../errors.js'
import { parseWaitMs, WAIT_OPTIONS } from '../rpc/call-options.js'
import type { RenewalOptions, WaitOptions } from '../types.js'
import { unambiguousMs } from '../util/units.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type AcquireArgs, type AcquireDeps, checkAcquire } from './acquire.js'
import type { JobArgs } from './job-call.js'
import { parseRenewalLimit } from './renewal-limit.js'
import type { WorkOptions } from './with-lease.js'

/** Options of `runOnce()`. */
export interface RunOnceOptions extends WaitOptions, RenewalOptions {
  /**
   * How long other calls are skipped, counted from the start of the run: 0 to 1 day. Choose it longer than the spread
   * of the callers' start times, and at most half of the schedule's interval. A number that looks like seconds, such as
   * 600 or 3600, is refused: write `'10m'`.
   */
  readonly atLeast: Duration
  /**
   * The longest that the run may take: 1 ms to 365 days. Then its signal aborts, and the lease expires within one TTL.
   * @defaultValue `'1d'`, counted from the run's last `ensure()` or `renew()`
   */
  readonly renewFor?: Duration | undefined
  /**
   * How long the lease outlasts a crash: 100 ms to 1 day. Without `attempts`, a longer `atLeast` replaces it. With
   * them, it must also outlast any step that blocks the event loop.
   * @defaultValue `'10s'`
   */
  readonly ttl?: Duration | undefined
  /**
   * How long the call keeps trying if the cluster is unavailable. If an outage delays the call for longer than the
   * client's `timeout`, it skips the job if another caller has already run it.
   * @defaultValue the longer of `atLeast` and `wait`, at most 5 minutes, and at least the client's `timeout`
   */
  readonly timeout?: Duration | undefined
  /**
   * The holder name for this lease.
   * @defaultValue the client's `holder`
   */
  readonly holder?: string | undefined
  /**
   * Declares the job safe to repeat, and sets the most runs for one scheduled time, among all callers: 1 to 100. A caller
   * that finds the job running waits. If a run throws or its holder dies, one caller repeats it after a backoff. If the last
   * one fails, every caller throws. A caller that arrives after `atLeast` waits until the earlier attempts have ended, and
   * then has its own.
   * @defaultValue a failed run is not repeated, and no caller waits
   */
  readonly attempts?: number | undefined
  /**
   * With `attempts`, the longest that this caller waits for the runs of others. If one is then running, the caller is skipped,
   * and its result has `running`. Between two attempts, it throws `JobFailedError`. Set it if a run can outlast the schedule's
   * interval, or callers pile up. Only a caller that is still waiting can repeat a run whose holder dies. It counts from the
   * cluster's first reply. In an outage, the last request can take up to `timeout` longer.
   * @defaultValue `Infinity`
   */
  readonly wait?: Duration | undefined
  /**
   * With `attempts`, the backoff after the first failed run: 1 ms to 1 hour. It doubles with each attempt, up to 30x.
   * @defaultValue `'1s'`
   */
  readonly retryDelay?: Duration | undefined
  /**
   * The cluster shows the job as overdue when no success is this recent: 1 s to 400 days. Choose the schedule's interval
   * plus the longest run. It applies from the first run until the job's record is deleted.
   */
  readonly expectEvery?: Duration | undefined
}

/**
 * Whether this call of `runOnce()` ran the work, and what that returned. If it did not, another caller is running the
 * job or has succeeded.
 */
export type RunOnceResult<T> =
  | {
      readonly ran: true
      /** What the work returned. */
      readonly value: T
      readonly failure?: undefined
      /** Absent, because this call's own run has ended. */
      readonly running?: boolean
    }
  | {
      readonly ran: false
      readonly value: undefined
      /** With `running`: the failure of an earlier attempt, if this call saw one. */
      readonly failure?: JobFailure
      /** True if this call's `wait` ended while another caller was running the job. */
      readonly running?: boolean
    }

const OPTIONS: KnownOptions<RunOnceOptions> = {
  ...WAIT_OPTIONS,
  atLeast: true,
  renewFor: true,
  renewOnUse: true,
  ttl: true,
  holder: true,
  attempts: true,
  wait: true,
  retryDelay: true,
  expectEvery: true,
}

interface RunOnceArgs {
  readonly job: JobArgs
  readonly workOptions: WorkOptions
}

/** Throws INVALID_ARGUMENT. Without `attempts`, the TTL covers `atLeast`, so that a crash does not cut it short. */
export function checkRunOnce(deps: AcquireDeps, name: string, options: RunOnceOptions): RunOnceArgs {
  checkOptionNames('runOnce', options, OPTIONS)
  if (options?.atLeast === undefined)
    throw invalidArgument("runOnce needs atLeast, such as '30s': the time for which other calls skip the run")
  const { atLeast, ttl, holder, signal, timeout, criticality } = options
  const atLeastMs = checked(() => checkMs(unambiguousMs(atLeast, 'atLeast'), 'atLeast', 0, LIMITS.ttlMsMax))
  const args = checkAcquire(deps, name, { ttl, holder, signal, timeout, criticality })
  return {
    job: asJob(args, atLeastMs, checkJobWait(options), options),
    workOptions: { signal, limit: parseRenewalLimit(options, LIMITS.jobRenewForMsDefault) },
  }
}

function checkJobWait({ wait, attempts }: RunOnceOptions): number | undefined {
  if (wait === undefined) return undefined
  if (attempts === undefined) throw invalidArgument('wait needs attempts; without them, no caller of runOnce waits')
  return parseWaitMs(wait, 'wait')
}

type JobOptions = Pick<RunOnceOptions, 'attempts' | 'retryDelay' | 'expectEvery' | 'timeout'>

/** `waitMs` limits the wait for the runs of others. Throws INVALID_ARGUMENT. */
export function asJob(args: AcquireArgs, atLeastMs: number, waitMs: number | undefined, options: JobOptions): JobArgs {
  const { timeoutMs } = args.callOptions
  const outageMs = Math.min(LIMITS.jobOutageMsMax, Math.max(atLeastMs, waitMs ?? args.waitMs))
  // The cluster accepts no greater age than the longest TTL.
  const patienceMs = Math.min(LIMITS.ttlMsMax, Math.max(timeoutMs, options.timeout === undefined ? outageMs : 0))
  return { acquire: jobAcquire(args, atLeastMs, options), atLeastMs, patienceMs, waitMs }
}

function jobAcquire(
  args: AcquireArgs,
  atLeastMs: number,
  { attempts, retryDelay, expectEvery }: JobOptions,
): AcquireArgs {
  const { attemptsMax, expectEveryMsMin, expectEveryMsMax, retryDelayMsMax } = LIMITS
  if (retryDelay !== undefined && attempts === undefined)
    throw invalidArgument('retryDelay needs attempts; without them, a failed run is not repeated')
  return checked(() => ({
    ...args,
    record: 'job',
    ...(attempts === undefined
      ? { ttlMs: Math.max(args.ttlMs, atLeastMs) }
      : { attempts: checkInteger(attempts, 'attempts', 1, attemptsMax), atLeastMs, afterWindow: 0 }),
    ...(retryDelay !== undefined && {
      retryDelayMs: checkMs(durationMs(retryDelay, 'retryDelay'), 'retryDelay', 1, retryDelayMsMax),
    }),
    ...(expectEvery !== undefined && {
      expectEveryMs: checkMs(durationMs(expectEvery, 'expectEvery'), 'expectEvery', expectEveryMsMin, expectEveryMsMax),
    }),
  }))
}
