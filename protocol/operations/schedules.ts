/**
 * The operations of schedules. A worker polls with its settings, and when the reply's `waitMs` is 0, it claims the run with an
 * acquire that has `scheduled`. Times that end in `AtMs`, `dueMs`, `nextMs` and `dateMs` are Unix time.
 */
import { nested, optional, type ReplyOf, reply } from '../codec/reply.js'
import { SCHEDULE_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { checkScheduleSettings, MISSED_MODES } from '../schedule-spec.js'
import { checkString } from '../validate/checks.js'
import { EMPTY, REPLAYED } from './common.js'
import { choice, type Field, flag, integer, NAME, named, natural, nullable, tagged, text } from './fields.js'
import { command, query } from './operation.js'

const added = <F extends Field>(field: F, tag: number) => tagged(field, { tag, format: SCHEDULE_FORMAT })
const addedFlag = (description: string, tag: number) =>
  tagged(flag(description), { tag, format: SCHEDULE_FORMAT, absent: false })
const shortText = (description: string) =>
  text(description, (value, name) => checkString(value, name, LIMITS.scheduleTextBytesMax))

const SPAN_MS_MAX = LIMITS.expectEveryMsMax

export const SCHEDULE_SETTINGS = {
  cron: shortText('The due times, as a cron expression of five fields, or six with seconds first, or such as @daily'),
  timeZone: shortText('With `cron`: its IANA time zone. Default: UTC'),
  everyMs: integer(1_000, SPAN_MS_MAX, 'Instead of cron: the time between due times, counted from the Unix epoch'),
  missed: choice(
    MISSED_MODES,
    'What happens to due times that pass without a run. `latest` makes one run for all of them. `all` ' +
      'makes one run for each. `skip` makes one run, but only within graceMs. Default: latest',
  ),
  graceMs: integer(1_000, SPAN_MS_MAX, 'A due time that has not started after this long is overdue. Default: 300000'),
  jitterMs: integer(0, LIMITS.ttlMsMax, 'Delays each start by a fixed time below this, from a hash of the name'),
  attempts: integer(1, LIMITS.attemptsMax, 'The most runs for one due time. Default: 1'),
  retryDelayMs: integer(
    1,
    LIMITS.retryDelayMsMax,
    'With `attempts`: the first backoff, which doubles up to 30x. Default: 1000',
  ),
}

const { cron, timeZone, everyMs, missed, graceMs, jitterMs, attempts, retryDelayMs } = SCHEDULE_SETTINGS

/** What a member has computed with the calendar. It replaces any values of the caller. With tags from `tag`. */
export const calendarFields = (tag: number) => ({
  version: added(natural('The version of the schedule from which the other values follow'), tag),
  dueMs: added(natural('The due time to which the command applies, if there is one'), tag + 1),
  nextMs: added(natural('The first due time after the command'), tag + 2),
})

/** The fields of an acquire that claims a schedule's run, with tags from `tag`. */
export const claimFields = (tag: number) => ({
  scheduled: addedFlag(
    'For a job: claim the run of its schedule that is due. If none is due, the response is LEASE_HELD',
    tag,
  ),
  ...calendarFields(tag + 1),
})

/** The span that a schedule's run must cover. */
export const SCHEDULED_RUN = reply({
  previousAtMs: natural('Where the span starts, in Unix time: the due time up to which earlier runs have covered it'),
  scheduledAtMs: natural("Where it ends: the run's due time"),
  isManual: flag("Whether that is the time of an operator's trigger, instead of one of the schedule's own"),
})
export type ScheduledRunSpan = ReplyOf<typeof SCHEDULED_RUN>
export const SCHEDULED_RUN_FIELD = optional(nested(SCHEDULED_RUN))

export const SCHEDULE_ACTIONS = ['pause', 'resume', 'trigger', 'skip'] as const
export type ScheduleAction = (typeof SCHEDULE_ACTIONS)[number]

const DATE = natural("The date by the members' clocks")

export const SCHEDULE_OPS = {
  /** It writes only to store the settings: with `store`, if there is no schedule, or while workers disagree about them. */
  schedulePoll: query(
    {
      number: 81,
      fields: {
        name: NAME,
        holder: named('The worker that polls'),
        store: addedFlag('Replace the stored settings now. A worker sends it until its first poll has succeeded', 1),
        cron: added(cron, 2),
        timeZone: added(timeZone, 3),
        everyMs: added(everyMs, 4),
        missed: added(missed, 5),
        graceMs: added(graceMs, 6),
        jitterMs: added(jitterMs, 7),
        attempts: added(attempts, 8),
        retryDelayMs: added(retryDelayMs, 9),
      },
      reply: reply({
        waitMs: integer(0, LIMITS.schedulePollMsMax, 'Poll again after this long. If it is 0, claim the run now'),
      }),
      workClass: 'read',
      permissions: ['lease:hold'],
      servedBy: 'handler',
      paged: false,
    },
    checkScheduleSettings,
  ),
  /** An operator's verb. */
  scheduleControl: command(
    {
      number: 82,
      format: SCHEDULE_FORMAT,
      servedBy: 'handler',
      fields: {
        name: NAME,
        action: choice(SCHEDULE_ACTIONS, 'What to do'),
        forMs: added(integer(1, SPAN_MS_MAX, 'End the pause after this long. Without it, it lasts until a resume'), 1),
        dateMs: added(DATE, 2),
        ...calendarFields(3),
      },
      reply: reply({ replayed: REPLAYED }),
      workClass: 'acquire',
      permissions: ['lease:operate'],
      requestToken: 'beforeTrailing',
      growth: null,
      sessions: true,
    },
    ({ action, forMs }) => {
      if (forMs !== undefined && action !== 'pause') throw invalidArgument('forMs applies only to a pause')
    },
  ),
  /** What a member logs for a poll. Without `store`, it replaces settings only once their own workers have been silent. */
  scheduleSet: command({
    number: 83,
    format: SCHEDULE_FORMAT,
    fields: {
      name: NAME,
      holder: NAME,
      store: flag('That of the poll'),
      ...SCHEDULE_SETTINGS,
      cron: nullable(cron),
      everyMs: nullable(everyMs),
      dateMs: DATE,
      ...calendarFields(1),
    },
    reply: EMPTY,
    workClass: 'acquire',
    permissions: ['lease:hold'],
    requestToken: null,
    growth: 'disk',
    sessions: false,
  }),
}
