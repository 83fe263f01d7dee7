/**
 * Says what an operator's verb has done or will do, from reads before and after it. It is pure, and follows the order of the rules
 * in `server/machine/commands/schedules.ts` and `claim.ts`.
 */
import type { ScheduleAction } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import { counted, formatDuration } from '../../io/output.js'
import { isListFull, pauseEndText, type Schedule, type Span, spanText, timeText } from './schedule-format.js'

export type ScheduledJob = Body<'Job'> & { readonly schedule: Schedule }

/** Returns the lines to print, with false for one that does not apply. */
type Effect = (before: ScheduledJob, after: ScheduledJob) => (string | false)[]

/** The span that waits for its next attempt. A claim that its worker gave up has left no run. */
const retriedSpanOf = ({ window, runs }: ScheduledJob): Span | undefined =>
  window?.state === 'retrying' && window.attempts > 0 ? runs?.[0]?.span : undefined

const pause: Effect = (_before, { name, schedule, heldCount }) => [
  schedule.paused ? `paused ${name} ${pauseEndText(schedule)}` : `paused ${name}, and the pause has already ended`,
  heldCount > 0 && 'the run in progress continues',
  schedule.triggered && 'the trigger that is waiting still starts its run',
]

const resume: Effect = ({ name, schedule: { paused, owedSince } }, { schedule }) => [
  paused ? `resumed ${name}` : `${name} was not paused`,
  paused && owedSince !== null && !isListFull(schedule) && owedText(schedule, timeText(owedSince)),
  nextRunLine(schedule),
]

function owedText({ missed, graceMs }: Schedule, since: string): string {
  if (missed === 'all') return `each due time since ${since} gets its own run, starting now`
  const when =
    missed === 'skip' ? `now if the last is at most ${formatDuration(graceMs)} old, or else at the next` : 'now'
  return `one run covers the due times since ${since}, starting ${when}`
}

const nextRunLine = (schedule: Schedule): string | false =>
  isListFull(schedule)
    ? 'no new run starts while the list of failed spans is full'
    : schedule.nextRun !== null && `the next run is due at ${timeText(schedule.nextRun)}`

const trigger: Effect = (before) => [
  before.schedule.triggered
    ? `${before.name} was already triggered, and gets only one run`
    : `triggered ${before.name}`,
  triggeredRunText(before),
  before.schedule.paused && 'the schedule stays paused',
  before.heldCount === 0 &&
    `a worker starts it within seconds; if none is running, it waits: see "leasehold jobs get ${before.name}"`,
]

function triggeredRunText(job: ScheduledJob): string {
  const { owedSince, coveredUntil, missed, ahead } = job.schedule
  if (job.heldCount > 0)
    return 'it waits for the run in progress; if that run fails and has attempts left, the trigger only starts its retry'
  const [retried, failed] = [retriedSpanOf(job), job.failedSpans?.[0]]
  if (retried !== undefined) return `it ends the backoff of the span ${spanText(retried)}`
  if (failed !== undefined)
    return `it runs the first of ${counted(job.schedule.failedSpanCount, 'failed span')}, ${spanText(failed)}`
  if (ahead)
    return `its span lies in the future because of a wrong date; "leasehold jobs skip ${job.name}" moves the schedule back`
  const from = `from ${timeText(coveredUntil)}`
  if (owedSince === null) return `it adds a run, for the span ${from} to its start`
  return `it runs the span that is owed, ${from} to ${missed === 'all' ? timeText(owedSince) : 'the last due time'}`
}

const skip: Effect = (before, { name, schedule }) => {
  const { ahead, owedSince, coveredUntil, triggered, missed } = before.schedule
  const spans = (before.failedSpans ?? []).map((span) => `  ${spanText(span)}`)
  const list = spans.length === 0 ? [] : [`gave up ${counted(spans.length, 'failed span')} of ${name}:`, ...spans]
  if (ahead) return [`moved ${name} back to ${timeText(schedule.coveredUntil)}`, ...list, nextRunLine(schedule)]
  if (list.length > 0) return [...list, owedSince !== null && `the due times since ${timeText(owedSince)} stay owed`]
  const retried = retriedSpanOf(before)
  const skipped = [
    retried !== undefined && `ended the retries of the span ${spanText(retried)}`,
    owedSince !== null && `skipped the due times of ${name} since ${timeText(owedSince)}`,
  ].filter((line) => line !== false)
  const from = `from ${timeText(coveredUntil)}`
  const fate =
    missed === 'all'
      ? `gave up the span ${from} to ${timeText(schedule.coveredUntil)}`
      : `the next run covers the time ${from}`
  const lines =
    skipped.length > 0 ? [...skipped, fate] : [`${name} had no due time to skip; to prevent the next run, pause it`]
  return [...lines, triggered && 'canceled the trigger that was waiting', nextRunLine(schedule)]
}

const EFFECTS: Readonly<Record<ScheduleAction, Effect>> = { pause, resume, trigger, skip }

export const describeEffect = (action: ScheduleAction, before: ScheduledJob, after: ScheduledJob): string[] =>
  EFFECTS[action](before, after).filter((line) => line !== false)
