/**
 * The view of a job, a leader or a partition group, and the operations that read it. The session's replies, the HTTP
 * bodies and their schemas, and the types of the Node.js client all follow from these declarations.
 *
 * To add a fact, append an `optional` field to its object, and set it in `server/api/intake/job-bodies.ts`.
 */
import { arrayOf, objectOrNull, optionalObject } from '../codec/objects.js'
import { listOf, nested, optional, type ReplyOf, reply, value } from '../codec/reply.js'
import { LIMITS } from '../limits.js'
import type { MissedMode } from '../schedule-spec.js'
import { checkVisible } from '../validate/checks.js'
import { LIMIT, NEXT, PREFIX } from './common.js'
import { choice, flag, integer, NAME, named, natural, nullable, TOKEN, text } from './fields.js'
import { query } from './operation.js'
import { BACKOFF_CAUSE, type BackoffCause } from './outcomes.js'

/** The most urgent first. */
export const JOB_STATUSES = ['failing', 'overdue', 'unowned', 'ok'] as const
/** The most urgent condition of a job, a leader or a partition group. */
export type JobStatus = (typeof JOB_STATUSES)[number]

/** The most names in `holders`. */
export const JOB_HOLDERS_MAX = 10
/** The most jobs, or slots of one job, in a session's reply. With the longest texts, that fills half of `replyBytesMax`. */
export const JOB_REPLY_ROWS_MAX = { jobs: 500, slots: 2_000 } as const

/** Generated clients give it 32 bits. */
const small = (description: string) => integer(0, 2 ** 31 - 1, description)
/** Its schema is any string, so that generated clients accept later values. */
const openEnum = <T extends string>(description: unknown) => value<T>({ type: 'string', description })
const time = (what: string) => text(`${what}, in ISO 8601 by the leader's clock`)

const FAILURES = natural('How many of the latest runs or rounds failed in a row')
const LAST_SUCCESS = nullable(time('When the latest success was reported'))
const HANGING_CALLS = small('Calls of a group that still run although their partition has expired')
const LAST_ERROR = objectOrNull(
  reply({
    error: text("The error's class and code, or expired, hang, timeout, revoked or released"),
    message: nullable(text("The error's message, if the client records messages")),
    holder: named('Who ran it'),
    slot: nullable(small('The slot or partition; null if a worker of a group failed as a whole')),
    at: time('When the failure was recorded'),
  }),
  'The latest failure that makes it failing, or else the latest of all. Clients choose its `error` and ' +
    '`message`, so escape them for display',
)

const date = (what: string) => text(`${what}, in ISO 8601`)

const SCHEDULE = reply({
  cron: nullable(text('Its cron expression')),
  timeZone: text('The time zone of cron'),
  everyMs: nullable(natural('Its interval, if it has no cron expression')),
  missed: openEnum<MissedMode>('What happens to missed due times: latest, all or skip'),
  graceMs: natural('A due time that has not started after this long is overdue'),
  jitterMs: natural('Each start is delayed by a fixed time below this'),
  attempts: small('The most runs for one due time'),
  retryDelayMs: natural('The first backoff after a failed run'),
  paused: flag('No run starts without a trigger'),
  pausedUntil: nullable(date('When the pause ends, if it has an end')),
  triggered: flag('A trigger waits for a worker'),
  ahead: flag('A wrong date has moved the schedule into the future. A skip moves it back'),
  nextRun: nullable(date('When the next run that is not owed yet is due to start, unless the schedule is stopped')),
  owedSince: nullable(date('The earliest due time that has passed without a run, if there is one')),
  coveredUntil: date('Where the span of the next new run starts'),
  failedSpanCount: small(`The spans that have used their attempts. ${LIMITS.failedSpansMax} stop the schedule`),
  awaitsFirstRun: optional(flag('No run has ever started under its name')),
})

const SPAN = reply({
  previousAt: date('Where its span starts'),
  scheduledAt: date('Where its span ends: its due time'),
  isManual: flag("Whether that is the time of an operator's trigger"),
})

export const JOB_SUMMARY = reply({
  name: named('The name of its lease'),
  kind: openEnum<'job' | 'leader' | 'group'>('job, leader, or group (of partitions)'),
  status: openEnum<JobStatus>('The most urgent condition: failing, overdue, unowned or ok'),
  failing: flag('A job has failed and is not being retried, or a leader, partition or worker keeps failing'),
  overdue: flag("It has not succeeded within expectEveryMs, or a schedule's due time has not started within graceMs"),
  unowned: flag('Nobody holds the leader, or a partition of the group'),
  holders: value<readonly string[]>({
    type: 'array',
    items: NAME.schema,
    description: `Who runs it now: at most ${JOB_HOLDERS_MAX} of holderCount`,
  }),
  holderCount: small('The number of distinct holders that run it now'),
  slotCount: small('The slots of the lease; for a group, its partitions'),
  heldCount: small('The slots that are held'),
  failingCount: small('The slots that are failing'),
  hangingCalls: HANGING_CALLS,
  workersFailing: flag('Workers of the group keep crashing, or nothing succeeds on one'),
  lastHolder: named('Who ran it last'),
  lastStart: time('When the latest run, term or tenure started. With schedule.awaitsFirstRun, when it was recorded'),
  lastSuccess: LAST_SUCCESS,
  failures: FAILURES,
  lastError: LAST_ERROR,
  expectEveryMs: nullable(natural('The longest expected time between successes')),
  dueAt: nullable(time('When it becomes overdue without another success, or a schedule without another run')),
  window: objectOrNull(
    reply({
      state: openEnum<'running' | 'retrying' | 'succeeded' | 'failed'>('running, retrying, succeeded or failed'),
      attempts: small('The runs that have started'),
      attemptsMax: small('The most runs'),
    }),
    'The latest window of a job with attempts',
  ),
  schedule: optionalObject(SCHEDULE, 'Present if the job has a schedule'),
})

const SLOT = reply({
  slot: small('The slot or partition'),
  holder: nullable(named('Who holds the slot')),
  failing: value<boolean>({ type: 'boolean', description: 'Whether the slot is failing' }),
  failures: FAILURES,
  lastSuccess: LAST_SUCCESS,
  lastError: LAST_ERROR,
  backoffMs: small('The time until the partition runs again'),
  hangingCalls: HANGING_CALLS,
  backoffCause: optional(openEnum<BackoffCause>(BACKOFF_CAUSE.schema.description)),
})

const RUN = reply({
  token: value<number>(TOKEN.schema),
  holder: named('Who ran it'),
  slot: small('The slot of the lease'),
  start: time('When it started'),
  end: nullable(time('When its lease was released or expired')),
  durationMs: nullable(natural('The time from start to end')),
  attempt: nullable(small('With attempts, its number in its window, from 1')),
  result: openEnum<'running' | 'succeeded' | 'failed' | 'stopped'>(
    'running, succeeded, failed, or stopped if it ended without an outcome',
  ),
  error: nullable(text('If it failed, as in lastError. Treat it as untrusted')),
  span: optionalObject(SPAN, 'Present for the run of a schedule'),
})

/** What a read of one job has besides its summary. */
export const JOB_DETAILS = {
  slots: arrayOf(SLOT, 'The slots that have a record, in order'),
  runs: arrayOf(RUN, 'The last 10 runs of a job, or terms of a leader, newest first. Empty for a group'),
  failedSpans: arrayOf(
    SPAN,
    'The spans of a schedule with missed: all that have used their attempts. A trigger runs the first',
  ),
}

/**
 * A job, a leader or a partition group, as `GET /v1/jobs` lists it. Times are in ISO 8601, by the leader's clock.
 *
 * - `name`: The name of its lease.
 * - `lastHolder`: The holder of the latest run, term or tenure.
 * - `lastError.holder`: The holder that failed.
 */
export type JobSummary = ReplyOf<typeof JOB_SUMMARY>
/**
 * The outcomes of one slot or partition.
 *
 * - `holder`: Its holder, or null if it is free.
 * - `failing`: Whether this slot or partition is failing.
 * - `lastError.holder`: The holder that failed.
 */
export type JobSlot = ReplyOf<typeof SLOT>
/**
 * A run of a job, or a term of a leader.
 *
 * - `holder`: The holder that ran it.
 */
export type JobRun = ReplyOf<typeof RUN>

/** The settings and the progress of a schedule. */
export type JobSchedule = ReplyOf<typeof SCHEDULE>
/** The time that a run of a schedule covers. */
export type JobSpan = ReplyOf<typeof SPAN>

/** A job, a leader or a partition group, as `GET /v1/jobs/{name}` returns it. */
export interface JobInfo extends JobSummary {
  /** The slots or partitions that have a record, in order. */
  readonly slots: readonly JobSlot[]
  /** The last 10 runs of a job, or terms of a leader, newest first. Empty for a group. */
  readonly runs: readonly JobRun[]
  /** The spans of a schedule with `missed: 'all'` that have used their attempts. A trigger runs the first. */
  readonly failedSpans: readonly JobSpan[]
}

export const JOB_OPS = {
  /** The summary is nested, so that it can gain fields. */
  jobGet: query({
    number: 79,
    fields: { name: NAME, fromSlot: integer(0, LIMITS.slotsMax - 1, 'Leave out the slots below this') },
    reply: reply({
      summary: nested(JOB_SUMMARY),
      ...JOB_DETAILS,
      nextSlot: nullable(natural('Pass as `fromSlot` to get further slots; null if there are none')),
    }),
    workClass: 'staleRead',
    permissions: ['lease:read', 'lease:hold'],
    servedBy: 'barrier',
    paged: true,
  }),
  /** The most urgent first, and then by name. */
  jobList: query({
    number: 80,
    fields: {
      prefix: PREFIX,
      status: nullable(choice(JOB_STATUSES, 'Only those with this status')),
      after: nullable(
        text("Continue after a page's `next`", (after, name) => checkVisible(after, name, LIMITS.cursorBytesMax)),
      ),
      limit: LIMIT,
    },
    reply: reply({ jobs: listOf(JOB_SUMMARY), next: NEXT }),
    workClass: 'staleRead',
    permissions: ['lease:read'],
    servedBy: 'barrier',
    paged: true,
  }),
}
