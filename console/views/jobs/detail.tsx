/** One job, leader or partition group: whether its work happened, why not, and who runs it. */
import { isFailingByTerms, isRetrying, workersNameOf } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { path, request } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { useMay } from '../../app/identity.js'
import { href, type ViewProps } from '../../app/route.js'
import { Action } from '../../ui/action.js'
import { formatCount, formatDuration, formatNumber, formatTime } from '../../ui/format.js'
import { Card, Empty, Page, Stat, Stats } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge, Notice } from '../../ui/notice.js'
import { Needs } from '../../ui/roles.js'
import { Text } from '../../ui/text.js'
import { Time } from '../../ui/time.js'
import { describeKind, explainError, type Failure, hasAttempts, isAbandoned, type Job } from './model.js'
import { Partitions } from './partitions.js'
import { ErrorName, RelativeTime, StatusBadges } from './parts.js'
import { Runs } from './runs.js'
import { FailedSpans, NextRun, ScheduleCard, ScheduleFindings } from './schedule.js'
import { isScheduled } from './schedule-model.js'

export function JobDetail({ name, params }: { name: string } & ViewProps): JSX.Element {
  const may = useMay()
  const poll = usePoll<Job>(path`jobs/${name}`)
  const job = poll.data
  const badges = job !== undefined && (
    <>
      <Badge>{describeKind(job)}</Badge>
      <StatusBadges job={job} />
    </>
  )
  const actions = (
    <span class="job-actions">
      <a href={href('leases', { name })}>Open the lease</a>
      {may('history:read', name) && <a href={href('history', { prefix: name })}>Search the history</a>}
      {job !== undefined && may('lease:operate', name) && <DeleteRecords job={job} />}
      {job !== undefined && <Needs verb="lease:operate" name={name} to="delete the records" />}
    </span>
  )
  const missing = (
    <Empty title="No outcomes are recorded for this name">
      It is a plain lock, it has not run yet, or its records were deleted or have aged out.
    </Empty>
  )
  return (
    <Page title={name} parent={{ title: 'Jobs', href: href('jobs') }} badges={badges} actions={actions}>
      <Loaded poll={poll} missing={['JOB_NOT_FOUND', missing]}>
        {(job) => (
          <>
            {isScheduled(job) ? <ScheduleFindings job={job} /> : <Findings job={job} />}
            <Figures job={job} />
            {isScheduled(job) && <ScheduleCard job={job} />}
            {job.lastError !== null && <LastError job={job} failure={job.lastError} />}
            {isScheduled(job) && <FailedSpans job={job} />}
            <Runs job={job} />
            {job.kind === 'group' && <Partitions job={job} params={params} />}
          </>
        )}
      </Loaded>
    </Page>
  )
}

/** The problems that the last error does not explain. */
function Findings({ job }: { job: Job }): JSX.Element {
  const { name, kind, lastError, expectEveryMs } = job
  return (
    <div class="findings">
      {job.workersFailing && (
        <Notice tone="bad" runbook="partition-workers-failing">
          <strong>Workers keep crashing, or nothing succeeds on one of them.</strong>{' '}
          {lastError?.slot === null && (
            <>
              The latest was <Text>{lastError.holder}</Text>.{' '}
            </>
          )}
          See <a href={href('leases', { name: workersNameOf(name) })}>which workers joined and left</a>.
        </Notice>
      )}
      {isFailingByTerms(job) && (
        <Notice tone="bad" runbook="leader-or-partitions-failing">
          <strong>Its last 2 terms ended in an error or an expiry.</strong> It recovers when a term lasts 5 minutes, or
          ends without an error.
        </Notice>
      )}
      {job.overdue && (
        <Notice tone="warn" runbook="job-overdue">
          <strong>No run has succeeded in the last {formatDuration(expectEveryMs!)}.</strong> Leasehold does not start
          jobs{job.failing ? '.' : ': check that its scheduler still does.'}
        </Notice>
      )}
      {isAbandoned(job) && (
        <Notice tone="warn" runbook="leader-or-partitions-unowned">
          <strong>{kind === 'group' ? 'No partition has an owner.' : 'Nobody is the leader.'}</strong> If this lasts,
          check that its processes are running. If it is retired, delete its records.
        </Notice>
      )}
    </div>
  )
}

function Figures({ job }: { job: Job }): JSX.Element {
  const { kind, lastSuccess, lastStart, expectEveryMs, dueAt, window, schedule } = job
  const isNew = schedule?.awaitsFirstRun === true
  return (
    <Stats>
      {schedule !== undefined && <NextRun schedule={schedule} />}
      <Stat label="Last success" note={lastSuccess === null ? 'recorded so far' : formatTime(lastSuccess)}>
        {lastSuccess === null ? 'None' : <RelativeTime at={lastSuccess} />}
      </Stat>
      {kind === 'group' ? (
        <GroupFigures job={job} />
      ) : (
        <>
          <Stat label="Last start" note={isNew ? undefined : formatTime(lastStart)}>
            {isNew ? 'Never' : <RelativeTime at={lastStart} />}
          </Stat>
          {!isNew && <Holder job={job} />}
        </>
      )}
      {window !== null && hasAttempts(job) && (
        <Stat label="Attempts" note={WINDOW_STATES.get(window.state) ?? window.state}>
          {window.attempts} of {window.attemptsMax}
        </Stat>
      )}
      {dueAt !== null && schedule === undefined && (
        <Stat label="Due" note={<DueNote dueAt={dueAt} expectEveryMs={expectEveryMs!} />}>
          <RelativeTime at={dueAt} mayBeAhead />
        </Stat>
      )}
    </Stats>
  )
}

const WINDOW_STATES = new Map([
  ['running', 'Running now'],
  ['retrying', 'Waiting for a retry'],
  ['succeeded', 'The last one succeeded'],
  ['failed', 'No more in this window'],
])

function DueNote({ dueAt, expectEveryMs }: { dueAt: string; expectEveryMs: number }): JSX.Element {
  return (
    <>
      <div>{formatTime(dueAt)}</div>
      Expected every <span class="job-time">{formatDuration(expectEveryMs)}</span>
    </>
  )
}

function Holder({ job: { holders, holderCount, lastHolder } }: { job: Job }): JSX.Element {
  const others = holderCount > 1 ? `and ${formatNumber(holderCount - 1)} more` : 'now'
  return (
    <Stat label={holderCount === 0 ? 'Last run by' : 'Run by'} note={holderCount === 0 ? 'Not running now' : others}>
      <span class="job-holder">
        <Text>{holders[0] ?? lastHolder}</Text>
      </span>
    </Stat>
  )
}

function GroupFigures({ job }: { job: Job }): JSX.Element {
  const { heldCount, slotCount, holderCount, failingCount, hangingCalls } = job
  return (
    <>
      <Stat label="Owned partitions" note={`of ${formatNumber(slotCount)}, by ${formatCount(holderCount, 'worker')}`}>
        {formatNumber(heldCount)}
      </Stat>
      <Stat label="Failing partitions" note="failed repeatedly">
        {formatNumber(failingCount)}
      </Stat>
      <Stat label="Hanging calls" note="outlasted their partition">
        {formatNumber(hangingCalls)}
      </Stat>
    </>
  )
}

function LastError({ job, failure }: { job: Job; failure: Failure }): JSX.Element {
  const { error, message, holder, slot, at } = failure
  const part = slot === null ? 'the worker as a whole' : `${job.kind === 'group' ? 'partition' : 'slot'} ${slot}`
  const repeats = job.kind !== 'group' && job.failures > 1 && `${formatNumber(job.failures)} failures in a row`
  return (
    <Card title="Last error" note={job.failing ? repeats : isRetrying(job) ? 'being retried' : 'not failing now'}>
      <dl class="job-facts">
        <dt>Error</dt>
        <dd>
          <ErrorName error={error} />
        </dd>
        {message !== null && (
          <>
            <dt>Message</dt>
            <dd class="job-message">
              <Text>{message}</Text>
            </dd>
          </>
        )}
        {message === null && explainError(error) === undefined && (
          <>
            <dt>Message</dt>
            <dd class="muted">
              Not recorded. Messages can hold secrets, so a client library records them only with its option{' '}
              <code>recordErrorMessages</code>.
            </dd>
          </>
        )}
        <dt>Holder</dt>
        <dd>
          <Text>{holder}</Text>
          {(slot === null || job.slotCount > 1) && <span class="muted"> ({part})</span>}
        </dd>
        <dt>Time</dt>
        <dd>
          <Time at={at} />{' '}
          <span class="muted">
            (<RelativeTime at={at} />)
          </span>
        </dd>
      </dl>
    </Card>
  )
}

function DeleteRecords({ job: { name, heldCount, window, schedule } }: { job: Job }): JSX.Element {
  const isInUse = heldCount > 0 || window?.state === 'retrying'
  const done = ({ hadSchedule }: Body<'JobDeleted'>): string =>
    hadSchedule ? 'Deleted the schedule and its records. Running workers create it again.' : 'Deleted the records.'
  return (
    <Action
      label="Delete records"
      preposition="of"
      name={name}
      done={done}
      loss={() => (schedule === undefined ? null : 'Give up whatever is owed or has failed')}
      warning={({ deleted }) => (deleted ? null : 'The records were already gone.')}
      run={({ idempotencyKey }) =>
        request<Body<'JobDeleted'>>('DELETE', path`jobs/${name}`, { headers: { 'idempotency-key': idempotencyKey } })
      }
    >
      {schedule === undefined ? (
        <>
          {isInUse && <strong>It is still in use, and deleting resets its runs, failures and backoffs. </strong>}
          Use this for work that is retired: it is no longer reported as failing, overdue or unowned. Its lease and
          history are not affected. If it runs again, it gets new records.
        </>
      ) : (
        <>
          <strong>This also deletes the schedule, and running workers create it again within seconds.</strong> The new
          one is not paused, has no failed spans and owes nothing, so what is owed or has failed is never run. To retire
          the job, stop its workers first. To stop its runs for a while, use Pause.
        </>
      )}
    </Action>
  )
}
