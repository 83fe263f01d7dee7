/** Outcome records: the fields with which lease operations start and update them, and the operations of their own. */
import { nested, oneOf, optional, type ReplyOf, reply } from '../codec/reply.js'
import { DATED_JOB_FORMAT, DELAYED_CALL_FORMAT, OUTCOME_FORMAT, RUNS_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { checkString } from '../validate/checks.js'
import { EMPTY } from './common.js'
import { choice, type Field, flag, integer, NAME, natural, nullable, TOKEN, tagged, text } from './fields.js'
import { command, query, type ValuesOf } from './operation.js'

export const RECORD_KINDS = ['job', 'leader', 'partition', 'workers'] as const
/** What runs under a lease. The `workers` of a partition group share one record, of their crashes and failures. */
export type RecordKind = (typeof RECORD_KINDS)[number]

const KIND = choice(
  RECORD_KINDS,
  'Record the outcomes of this grant, as this kind of work. After an offer, send it with the claim too',
)
const EXPECT_EVERY = integer(
  LIMITS.expectEveryMsMin,
  LIMITS.expectEveryMsMax,
  'For a job: it is overdue if it has not succeeded for this long',
)
const boundedText = (what: string, bytesMax: number) =>
  text(`${what}, at most ${bytesMax} bytes`, (value, name) => checkString(value, name, bytesMax))
const ERROR = boundedText("The error's class and code", LIMITS.errorBytesMax)
const MESSAGE = boundedText("The error's message", LIMITS.errorMessageBytesMax)
const SLOT = integer(0, LIMITS.slotsMax - 1, 'The slot of the lease')

const outcomeField = <F extends Field>(field: F, tag: number) => tagged(field, { tag, format: OUTCOME_FORMAT })

/** The fields that start a record, with tags from `tag`. */
export const startFields = (tag: number) => ({
  record: outcomeField(KIND, tag),
  expectEveryMs: outcomeField(EXPECT_EVERY, tag + 1),
})

/** The fields of an acquire that may repeat a job, with tags from `tag`. */
export const attemptFields = (tag: number) => ({
  attempts: tagged(
    integer(
      1,
      LIMITS.attemptsMax,
      'For a job: open a window of attempts, in which it runs up to this many times. It cannot be combined ' +
        'with a wait, lockDelayMs or `slots`',
    ),
    {
      tag,
      format: OUTCOME_FORMAT,
    },
  ),
  atLeastMs: tagged(
    integer(
      0,
      LIMITS.ttlMsMax,
      'With `attempts` or ageMs: how long other callers skip the job after its first run starts',
    ),
    { tag: tag + 1, format: OUTCOME_FORMAT },
  ),
  window: tagged(
    integer(
      1,
      LIMITS.tokenMax,
      'With `attempts`: run only in this window, and never open another. Take it from the `job.window` of ' +
        'LEASE_HELD',
    ),
    {
      tag: tag + 2,
      format: OUTCOME_FORMAT,
    },
  ),
  retryDelayMs: tagged(
    integer(1, LIMITS.retryDelayMsMax, 'With `attempts`: the first backoff, which doubles up to 30x. Default: 1000'),
    { tag: tag + 3, format: RUNS_FORMAT },
  ),
})

/** The field that declares a job to be a daemon. Like the fields that start a record, a claim repeats it. */
export const daemonField = (tag: number) => ({
  daemon: tagged(
    flag('For a job that need not end: after a failure, it counts as recovered once it has run for 5 minutes'),
    {
      tag,
      format: RUNS_FORMAT,
      absent: false,
    },
  ),
})

/** The fields of a job's caller that an outage has delayed, or that cannot start the work. With tags from `tag`. */
export const callFields = (tag: number) => ({
  ageMs: tagged(
    integer(
      0,
      LIMITS.ttlMsMax,
      'For a job: how long an outage has delayed this call. The acquire gets LEASE_HELD if a run started ' +
        'within the last ageMs + atLeastMs. A run that was canceled, released early or revoked does not count. ' +
        'Both fields may change between retries. After LEASE_HELD, cancel the request, because an earlier ' +
        'attempt may have been granted. It cannot be combined with a wait or `window`',
    ),
    { tag, format: DELAYED_CALL_FORMAT },
  ),
  startError: tagged(
    boundedText(
      'For a job that this host cannot start. The response is always LEASE_HELD. If the lease is free, it ' +
        'stays free, and a failed run is recorded. It cannot be combined with a wait, `window` or `attempts`. ' +
        'The value is the error',
      LIMITS.errorBytesMax,
    ),
    { tag: tag + 1, format: DELAYED_CALL_FORMAT },
  ),
})

/** The field of a caller that takes nothing from an earlier period's window. */
export const afterWindowField = (tag: number) => ({
  afterWindow: tagged(
    integer(
      0,
      LIMITS.tokenMax,
      'With `attempts`: never join the window of an earlier period. Send 0 at first. After a response with ' +
        '`job.overran`, send its `job.window`',
    ),
    { tag, format: DATED_JOB_FORMAT },
  ),
})

/** The field that the member adds if it knows the date. It ignores a caller's value. */
export const dateField = (tag: number) => ({
  dateMs: tagged(natural("The date by the members' clocks"), { tag, format: DATED_JOB_FORMAT }),
})

/** The fields that report outcomes, with tags from `tag`. The counts are totals, so a repeated report changes nothing. */
export const reportFields = (tag: number) => ({
  runs: outcomeField(
    integer(
      1,
      Number.MAX_SAFE_INTEGER,
      'How many runs or rounds have ended under this grant. It is a total, so a repeated report changes ' + 'nothing',
    ),
    tag,
  ),
  failures: outcomeField(
    natural('With `runs`: how many of the latest ones failed in a row. 0 reports a success. Default: 0'),
    tag + 1,
  ),
  error: outcomeField(ERROR, tag + 2),
  message: outcomeField(MESSAGE, tag + 3),
})

export type RecordStart = ValuesOf<ReturnType<typeof startFields> & ReturnType<typeof daemonField>>
export type AttemptOptions = ValuesOf<ReturnType<typeof attemptFields> & ReturnType<typeof afterWindowField>>
export type JobCall = ValuesOf<ReturnType<typeof callFields>>
export type Report = ValuesOf<ReturnType<typeof reportFields>>

export function checkStart({ record, expectEveryMs, daemon }: RecordStart): void {
  if (daemon === true && record !== 'job') throw invalidArgument('daemon needs record "job"')
  if (expectEveryMs !== undefined && record !== 'job') throw invalidArgument('expectEveryMs needs record "job"')
}

export function checkReport({ runs, failures = 0, error, message }: Report): void {
  if (failures > (runs ?? 0)) throw invalidArgument(`failures must be at most runs, not ${failures}`)
  if (failures === 0 && (error ?? message) !== undefined) throw invalidArgument('error and message need failures')
}

const FAILURES = natural('How many of the latest runs or rounds failed in a row, under any holder')
const WINDOW = natural('Identifies the window of a job with attempts; otherwise 0')
export const BACKOFF_CAUSE = oneOf(
  ['errors', 'hangs', 'crashes'],
  'Present if backoffMs is above 0. `errors`: rounds have failed. `hangs`: calls still run, and the ' +
    'backoff ends early if they return. `crashes`: workers have crashed',
)

/** The state of a grant's record. A reply has it only if the request asked for a record, and the cluster keeps one. */
export const RECORDED = reply({
  failures: FAILURES,
  backoffMs: natural('How long to wait, while holding the partition, before running it'),
  window: WINDOW,
  attempt: natural('The number of this run in its window, from 1; otherwise 0'),
  backoffCause: optional(BACKOFF_CAUSE),
})

/** Why a job's caller did not get the lease. */
export const JOB_HELD = reply({
  state: oneOf(
    ['running', 'retrying', 'succeeded', 'failed'],
    'Of the window, or else of the last run. retrying: a run failed, and attempts are left',
  ),
  window: WINDOW,
  retryInMs: natural('If retrying, the time until this holder may run the job'),
  holder: nullable(NAME),
  error: nullable(ERROR),
  message: nullable(MESSAGE),
  overran: optional(
    flag(
      'Present if the window is still open although its atLeastMs has passed. A caller that sends ' +
        'afterWindow must wait for it to end, instead of joining it',
    ),
  ),
})

export const RECORDED_FIELD = optional(nested(RECORDED))
export const JOB_HELD_FIELD = optional(nested(JOB_HELD))

export type BackoffCause = NonNullable<Recorded['backoffCause']>
export type BackoffReply = ReplyOf<typeof OUTCOME_OPS.backoff.reply>
export type Recorded = ReplyOf<typeof RECORDED>
export type JobHeld = ReplyOf<typeof JOB_HELD>

export const OUTCOME_OPS = {
  /** What a worker of a partition group needs from a record. A slot without one has all zeros. */
  backoff: query({
    number: 53,
    fields: { name: NAME, slot: SLOT },
    reply: reply({
      backoffMs: natural('How long the partition must not run; for NAME/workers, how long a new worker waits to join'),
      failedToken: natural('If the latest round failed, the fencing token under which it ran; otherwise 0'),
      backoffCause: optional(BACKOFF_CAUSE),
    }),
    workClass: 'read',
    permissions: ['lease:read', 'lease:hold'],
    servedBy: 'barrier',
    paged: false,
  }),
  /** Reports a call that still runs although its partition's grant has ended. */
  hang: command({
    number: 54,
    format: OUTCOME_FORMAT,
    fields: {
      name: NAME,
      slot: SLOT,
      token: TOKEN,
      ttlMs: integer(
        0,
        LIMITS.ttlMsMax,
        'The call counts for this long, unless it is reported again; 0 if it returned',
      ),
    },
    reply: EMPTY,
    workClass: 'release',
    permissions: ['lease:hold'],
    requestToken: null,
    growth: null,
    sessions: true,
  }),
  /** Deletes the records of a job, a leader or a group. That never changes who may run. */
  jobDelete: command({
    number: 55,
    format: OUTCOME_FORMAT,
    fields: { name: NAME },
    reply: reply({
      deleted: flag('False if the name had no record'),
      hadSchedule: optional(flag('Present if a schedule was removed. Its running workers create it again')),
    }),
    workClass: 'acquire',
    permissions: ['lease:operate'],
    requestToken: null,
    growth: null,
    sessions: true,
  }),
}
