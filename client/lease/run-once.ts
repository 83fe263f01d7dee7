/** The options and the result of `runOnce()`. */

import { checkMs, type Duration, durationMs, LIMITS } from '@leasehold/protocol/core'
import { checked, invalidArgument } from '../errors.js'
import { WAIT_OPTIONS } from '../rpc/call-options.js'
import type { WaitOptions } from '../types.js'
import { type KnownOptions, rejectUnknownOptions, warnOnce } from '../util/unknown-options.js'
import { type AcquireArgs, type AcquireDeps, checkAcquire } from './acquire.js'
import { parseRenewFor } from './bounded-renewal.js'
import type { WorkOptions } from './with-lease.js'

/** Options of `runOnce()`. */
export interface RunOnceOptions extends WaitOptions {
  /**
   * How long other calls are skipped, counted from the start of the run: 0 to 1 day. Choose it longer than the spread of
   * the callers' start times, and at most half of the schedule's interval. A number is milliseconds; one that looks like
   * seconds, such as 600, causes a warning.
   */
  readonly atLeast: Duration
  /**
   * The longest that the run may take: 1 ms to 365 days. Then its signal aborts, and the lease expires within one TTL.
   * @defaultValue `'1d'`
   */
  readonly renewFor?: Duration | undefined
  /**
   * How long the lease outlasts a crash: 100 ms to 1 day. A longer `atLeast` replaces it.
   * @defaultValue `'10s'`
   */
  readonly ttl?: Duration | undefined
  /**
   * The holder name for this lease.
   * @defaultValue the client's `holder`
   */
  readonly holder?: string | undefined
}

/** Whether this call of `runOnce()` ran the work, and what that returned. */
export type RunOnceResult<T> =
  | { readonly ran: true; readonly value: T }
  | { readonly ran: false; readonly value: undefined }

const OPTIONS: KnownOptions<RunOnceOptions> = {
  ...WAIT_OPTIONS,
  atLeast: true,
  renewFor: true,
  ttl: true,
  holder: true,
}

interface RunOnceArgs {
  readonly acquireArgs: AcquireArgs
  readonly workOptions: WorkOptions
  readonly atLeastMs: number
}

/** Throws INVALID_ARGUMENT. The TTL covers `atLeast`, so that a crash does not cut it short. */
export function checkRunOnce(deps: AcquireDeps, name: string, options: RunOnceOptions): RunOnceArgs {
  rejectUnknownOptions('runOnce', options ?? {}, OPTIONS)
  if (options?.atLeast === undefined)
    throw invalidArgument("runOnce needs atLeast, such as '30s': the time for which other calls skip the run")
  const { atLeast, renewFor = '1d', ttl, holder, signal, timeout, criticality } = options
  const atLeastMs = checked(() => checkMs(durationMs(atLeast, 'atLeast'), 'atLeast', 0, LIMITS.ttlMsMax))
  const args = checkAcquire(deps, name, { ttl, holder, signal, timeout, criticality })
  if (typeof atLeast === 'number' && looksLikeSeconds(atLeast)) {
    const detail =
      `runOnce ${name}: atLeast is ${atLeast} milliseconds, so a caller that starts over ${atLeastMs / 1_000} s later ` +
      `may run the job again. Write '${atLeast}s' if you meant seconds, or '${atLeast}ms' if not`
    warnOnce(deps, `atLeast of ${name}`, detail)
  }
  return {
    acquireArgs: { ...args, ttlMs: Math.max(args.ttlMs, atLeastMs) },
    workOptions: { signal, renewForMs: parseRenewFor(renewFor) },
    atLeastMs,
  }
}

/**
 * The Python client reads a number as seconds. This matches a number that is too small to cover the spread of start times
 * as milliseconds, or that is whole minutes as seconds but not round as milliseconds: 600 and 3600, but not 1500 or 60000.
 * Only `atLeast` needs the check. If `ttl` or `renewFor` is too short, the lease is lost, and that is reported.
 */
function looksLikeSeconds(value: number): boolean {
  if (value < 1_000) return value > 0
  return value <= LIMITS.ttlMsMax / 1_000 && value % 60 === 0 && value % 500 !== 0
}
