/** The options of `schedule()`, what its work receives, and its handle. The cluster has the defaults, and parses `cron`. */

import {
  checkMs,
  checkScheduleSettings,
  type Duration,
  durationMs,
  type FieldPath,
  type MissedMode,
  type ProblemFacts,
  SCHEDULE_SETTINGS,
  type ScheduleSettings,
} from '@leasehold/protocol/core'
import { checked, invalidArgument, LeaseholdError } from '../errors.js'
import type { RenewalOptions } from '../types.js'
import { unambiguousMs } from '../util/units.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type AcquireArgs, type AcquireDeps, checkAcquire } from './acquire.js'
import type { Lease } from './lease.js'

/**
 * Options of `schedule()`. A duration that is a number and looks like seconds, such as 3600, is refused: write `'1h'`.
 */
export interface ScheduleOptions extends RenewalOptions {
  /**
   * The due times, as a cron expression of five fields, or six with seconds first, or such as `@daily`. A fixed local time
   * runs once a day, also when the clocks skip or repeat it. Either this or `every` is required.
   */
  readonly cron?: string | undefined
  /**
   * With `cron`, its IANA time zone, such as `Europe/Berlin`.
   * @defaultValue `'UTC'`
   */
  readonly timeZone?: string | undefined
  /** Instead of `cron`, the time between due times: 1 s to 400 days. It counts from the Unix epoch, so `'1h'` is on the hour. */
  readonly every?: Duration | undefined
  /**
   * What happens to due times that pass during an outage, a pause or a run. `latest`: one run, for the last of them. `all`:
   * one run for each, in order. `skip`: like `latest`, but only within `grace`.
   * @defaultValue `'latest'`
   */
  readonly missed?: MissedMode | undefined
  /**
   * A due time that has not started after this long makes the job overdue: 1 s to 400 days.
   * @defaultValue `'5m'`
   */
  readonly grace?: Duration | undefined
  /**
   * Delays each start by a fixed time below this, from a hash of the name: up to 1 day. It does not change `scheduledAt`.
   * @defaultValue 0
   */
  readonly jitter?: Duration | undefined
  /**
   * The most runs for one due time, among all workers: 1 to 100. If a run throws or its worker dies, any worker repeats it.
   * @defaultValue 1
   */
  readonly attempts?: number | undefined
  /**
   * With `attempts`, the backoff after the first failed run: 1 ms to 1 hour. It doubles with each attempt, up to 30x.
   * @defaultValue `'1s'`
   */
  readonly retryDelay?: Duration | undefined
  /**
   * How long a run's lease outlasts a crash: 100 ms to 1 day. It must also outlast any step that blocks the event loop.
   * @defaultValue `'10s'`
   */
  readonly ttl?: Duration | undefined
  /**
   * The longest that a run may take: 1 ms to 365 days. Then its signal aborts, and the lease expires within one TTL.
   * @defaultValue `'1d'`, counted from the run's last `ensure()` or `renew()`
   */
  readonly renewFor?: Duration | undefined
  /**
   * The holder name for the runs.
   * @defaultValue the client's `holder`
   */
  readonly holder?: string | undefined
  /**
   * Receives the error of each failed run, and once per outage or cause, that of requests which keep failing. The schedule goes
   * on, also if this throws or rejects, which emits a warning.
   * @defaultValue emits a process warning
   */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** One run of a schedule. It must cover the time from `previousAt` to `scheduledAt`. */
export interface ScheduledRun {
  /** The due time. It is the same for every attempt, however late that starts. */
  readonly scheduledAt: Date
  /**
   * The due time of the last successful run, so this run also covers failed and missed ones. With `missed: 'all'`, it is the
   * due time before this one. Key the run's writes by it: a run that repeats the span has the same value.
   */
  readonly previousAt: Date
  /** The number of this attempt for the due time, from 1. */
  readonly attempt: number
  /** Whether `scheduledAt` is the time of an operator's trigger, instead of one of the schedule's own. */
  readonly isManual: boolean
  /** The run's lease, whose `token` fences its writes. The client renews and releases it. */
  readonly lease: Lease
}

/** The work of a schedule. `signal` aborts when the lease ends or `renewFor` has passed. If it throws, the run has failed. */
export type ScheduleWork = (run: ScheduledRun, signal: AbortSignal) => unknown

/** This client's worker for a schedule. Disposing of it calls `stop()`. */
export interface ScheduleHandle extends AsyncDisposable {
  /**
   * Starts no further run in this client, and resolves once the current one has ended and is reported. It does not abort that
   * run, and the schedule stays in the cluster. Called from the work itself, it does not wait. Never rejects.
   */
  stop(): Promise<void>
}

const OPTIONS: KnownOptions<ScheduleOptions> = {
  cron: true,
  timeZone: true,
  every: true,
  missed: true,
  grace: true,
  jitter: true,
  attempts: true,
  retryDelay: true,
  ttl: true,
  renewFor: true,
  renewOnUse: true,
  holder: true,
  onError: true,
}

/** Gives the caller's name for an option, such as a command's flag. */
export type OptionNamer = (option: string) => string

/** The validated arguments of a worker. */
export interface ScheduleArgs {
  readonly acquire: AcquireArgs
  readonly settings: ScheduleSettings
  readonly onError: ScheduleOptions['onError']
  readonly nameOf: OptionNamer
}

/** Throws INVALID_ARGUMENT or TOO_LARGE. */
export function checkSchedule(
  deps: AcquireDeps,
  name: string,
  options: ScheduleOptions = {},
  nameOf: OptionNamer = (option) => option,
): ScheduleArgs {
  checkOptionNames('schedule', options, OPTIONS)
  const { ttl, holder, onError } = options
  if (onError !== undefined && typeof onError !== 'function') throw invalidArgument('onError must be a function')
  const acquire = { ...checkAcquire(deps, name, { ttl, holder }), record: 'job', scheduled: true } as const
  try {
    return { acquire, settings: checked(() => checkSettings(options)), onError, nameOf }
  } catch (error) {
    throw namingOptions(error, nameOf)
  }
}

const optionOf = (field: unknown): string => String(field).replace(/Ms$/, '')

function checkSettings(options: ScheduleOptions): ScheduleSettings {
  const settings: Record<string, unknown> = {}
  for (const [field, { check, schema }] of Object.entries(SCHEDULE_SETTINGS)) {
    const option = optionOf(field)
    const value = options[option as keyof ScheduleOptions]
    if (value === undefined) continue
    const { minimum, maximum } = schema as { minimum: number; maximum: number }
    // A short backoff is plausible, as in `runOnce()`.
    const parse = option === 'retryDelay' ? durationMs : unambiguousMs
    settings[field] = option === field ? check(value, field) : checkMs(parse(value, option), option, minimum, maximum)
  }
  checkScheduleSettings(settings)
  return settings
}

/** Words a refusal of a setting from its facts, with the options as the caller names them. */
export function namingOptions(error: unknown, nameOf: OptionNamer): unknown {
  if (!(error instanceof LeaseholdError) || error.field === undefined) return error
  const { code, executed, retryable, reason, values } = error
  const option = optionOf(error.field[0])
  const facts = { reason, values, field: [option] as FieldPath } as ProblemFacts
  const worded = (problem: string) =>
    new LeaseholdError(code, `${nameOf(option)} ${problem}`, { executed, retryable, facts })
  if (facts.reason === 'invalidValue') return worded(facts.values.problem)
  if (facts.reason !== 'conflictingFields') return error
  return worded(`cannot be combined with ${Object.keys(facts.values.given).map(optionOf).map(nameOf).join(' and ')}`)
}
