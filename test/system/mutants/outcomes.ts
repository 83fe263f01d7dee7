/** Mutants of outcome records: what is counted, who may repeat a job, and which records stay. */
import type { Mutant } from './mutant.js'

const PROPERTY = ['test/server/machine/outcomes/property.test.ts']
const RECENT_RUNS = ['test/server/machine/outcomes/recent-runs.test.ts']

const DELAYED_CALLS = ['test/server/machine/outcomes/delayed-calls.test.ts']
const NO_REPEAT = 'a delayed call repeats no run that it would have skipped on time'
const JOB_CALL = ['test/client/lease/job-call.test.ts']

export const outcomeMutants: readonly Mutant[] = [
  {
    name: 'outcomes: a delayed call hides its age',
    violates: 'a delayed call repeats no run that it would have skipped on time',
    find: 'Math.min(Math.ceil(this.#ageMs), LIMITS.ttlMsMax)',
    replace: 'Math.min(0, LIMITS.ttlMsMax)',
    tests: ['test/system/simulation/jobs/nights.long.ts'],
  },
  {
    name: 'outcomes: a delayed call keeps a grant that arrived late',
    violates: 'a call that is skipped or gives up leaves no grant behind',
    find: "key.executed = this.#isDelayed && reply.code === ERRORS.LEASE_HELD.wire ? 'unknown' : 'no'",
    replace: "key.executed = 'no'",
    tests: JOB_CALL,
  },
  {
    name: "outcomes: a job's cancel is forgotten in a long outage",
    violates: 'a call that is skipped or gives up leaves no grant behind',
    find: "isJob: record === 'job'",
    replace: "isJob: record === 'leader'",
    tests: JOB_CALL,
  },
  {
    name: 'outcomes: a transfer precedes the report of a success',
    violates: 'no caller sees a failure for work that has succeeded',
    find: 'if (!outcomes?.hasUnconfirmed) {',
    replace: 'if (outcomes === null || outcomes.cause === null) {',
    tests: ['test/client/lease/job-endings.test.ts'],
  },
  {
    name: 'outcomes: a delayed call ignores its age',
    violates: NO_REPEAT,
    find: '<= ageMs! + atLeastMs &&',
    replace: '<= Math.min(ageMs!, 0) + atLeastMs &&',
    tests: DELAYED_CALLS,
  },
  {
    name: 'outcomes: a run that outlasted atLeast counts as released early',
    violates: NO_REPEAT,
    find: 'endedAtMs - startedAtMs >= atLeastMs',
    replace: 'endedAtMs < startedAtMs',
    tests: DELAYED_CALLS,
  },
  {
    name: 'outcomes: a retry gets the grant of an attempt that came too late',
    violates: NO_REPEAT,
    find: 'missed !== undefined && missed.token < grant.token',
    replace: 'missed !== undefined && missed.token < 0',
    tests: DELAYED_CALLS,
  },
  {
    name: 'outcomes: a reordered report is applied',
    violates: 'a run or round is counted once, however often it is reported',
    find: 'record.token !== token || runs <= record.runs',
    replace: 'record.token !== token || runs === record.runs',
    tests: ['test/server/machine/outcomes/runs.test.ts'],
  },
  {
    name: 'outcomes: a job that has reported fails by expiring',
    violates: 'only an expiry without a reported outcome is a failure',
    find: "if (record.kind !== 'job' || record.runs === 0)",
    replace: 'if (record.runs >= 0)',
    tests: PROPERTY,
  },
  {
    name: 'outcomes: a window that has succeeded is retried',
    violates: 'no run starts in a window whose success was recorded',
    find: "if (window?.state !== 'retrying' || (named",
    replace: "if (window === null || window.state === 'running' || window.state === 'failed' || (named",
    tests: PROPERTY,
  },
  {
    name: 'outcomes: a window has one attempt too many',
    violates: 'a window has at most `attempts` runs',
    find: 'window.attempts >= window.attemptsMax',
    replace: 'window.attempts > window.attemptsMax',
    tests: PROPERTY,
  },
  {
    name: 'outcomes: a waiter opens another window',
    violates: 'an acquire that names a window never opens one',
    find: 'current === undefined && c.window === undefined',
    replace: 'current === undefined',
    tests: PROPERTY,
  },
  {
    name: 'outcomes: an open window is evicted',
    violates: 'a record is never evicted or swept while its window is open',
    find: '(window !== null && keptToken > 0)',
    replace: '(window !== null && keptToken < 0)',
    tests: PROPERTY,
  },
  {
    name: 'outcomes: runs are stored before their format',
    violates: 'until the format rises, both versions write identical rows',
    find: "format < RUNS_FORMAT || (kind !== 'job' && kind !== 'leader')",
    replace: "format < RUNS_FORMAT - 1 || (kind !== 'job' && kind !== 'leader')",
    tests: RECENT_RUNS,
  },
  {
    name: 'outcomes: deleting a record removes its window',
    violates: 'deleting a record never changes who may run',
    find: 'if (!isNeeded || format < RUNS_FORMAT) outcomes.remove(record)',
    replace: 'if (!record.running || !isNeeded || format < RUNS_FORMAT) outcomes.remove(record)',
    tests: RECENT_RUNS,
  },
  {
    name: "outcomes: a window's first attempt clears the failure of the one before",
    violates: 'only a success clears the failure of a job',
    find: "if (window?.state === 'running') return window.attempts - 1",
    replace: "if (window?.state === 'running') return record.failures",
    tests: RECENT_RUNS,
  },
]
