/** Mutants of schedules, and of the dates and periods of jobs: which due time or period may run, and what a run must cover. */
import type { Mutant } from './mutant.js'

const PROPERTY = ['test/server/machine/outcomes/schedules/property.test.ts']
const RUNS = ['test/server/machine/outcomes/schedules/runs.test.ts']
const PERIODS = ['test/server/machine/outcomes/periods.test.ts']

export const scheduleMutants: readonly Mutant[] = [
  {
    name: 'schedules: a claim from an outdated version starts a run',
    violates: 'no due time starts again after its success was recorded',
    find: 'schedule === null || schedule.version !== c.version',
    replace: 'schedule === null',
    tests: PROPERTY,
  },
  {
    name: 'schedules: a claim starts a run during another',
    violates: 'the runs of a schedule do not overlap',
    find: "if (state.leases.firstToExpire(record.name) !== undefined) return { type: 'held' }",
    replace: '',
    tests: PROPERTY,
  },
  {
    name: 'schedules: a new expression drops the owed due time',
    violates: 'no due time is lost unless the record shows it',
    find: 'nextMs: c.dueMs ?? c.nextMs!',
    replace: 'nextMs: c.nextMs!',
    tests: RUNS,
  },
  {
    name: 'schedules: the span of a failed run counts as covered',
    violates: 'the spans leave no gap unless it is listed or skipped',
    find: 'const { isTriggered, failed, coveredMs: fromMs, cursorMs } = schedule',
    replace: 'const { isTriggered, failed, cursorMs: fromMs, cursorMs } = schedule',
    tests: ['test/system/simulation/jobs/schedules/year.long.ts'],
  },
  {
    name: 'periods: the date ends a running grant',
    violates: 'only a grant that no client has ends early',
    find: 'if (kept === undefined || !isKept(kept)) return',
    replace: 'void isKept\nif (kept === undefined) return',
    tests: PERIODS,
  },
  {
    name: 'periods: the date ends a window that waits for a retry',
    violates: 'the callers of a window keep their time through an outage',
    find: 'record !== undefined && !state.time.hasExpired(callersEndMs(record))',
    replace: 'record !== undefined && callersEndMs(record) < 0',
    tests: PERIODS,
  },
  {
    name: "periods: the next period's callers each open a window",
    violates: 'a period runs once, also after its callers waited for an earlier window',
    find: 'afterWindow > 0 && latest > afterWindow ? latest : undefined',
    replace: 'afterWindow < 0 ? latest : undefined',
    tests: PERIODS,
  },
]
