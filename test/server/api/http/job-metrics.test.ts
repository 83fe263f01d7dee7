/** Which jobs the metrics name, and how they count the others. */
import type { JobView } from '@leasehold/server/replica'
import { jobMetrics } from '#server/api/http/observability/job-metrics.js'
import t from '#tap'
import { failingJob } from '../../../support/job-views.js'

const NO_PROBLEMS = { failing: 0, workers_failing: 0, overdue: 0, unowned: 0 }
const healthy = (name: string): JobView => ({ ...failingJob(name), status: 'ok', failing: false, slots: [] })
const many = (prefix: string, length: number, view: (name: string) => JobView) =>
  Array.from({ length }, (_, at) => view(`${prefix}${1_000 + at}`))

t.test('the most urgent 100 are named, and the problems of the others are counted', async (t) => {
  const overdue = (name: string): JobView => ({ ...healthy(name), status: 'overdue', overdue: true })
  const views = [...many('a', 200, healthy), ...many('b', 30, overdue), ...many('c', 90, failingJob)]
  const { totals, named, others } = jobMetrics(views, () => true)
  t.same(totals.job, { failing: 90, overdue: 30, unowned: 0, ok: 200 })
  t.same(named, [...views.slice(230), ...views.slice(200, 210)])
  t.same(others.job, { ...NO_PROBLEMS, overdue: 20 })
  t.equal(jobMetrics(views, (name) => name < 'b').named.length, 100, 'hidden names take no place')
})

t.test('problems do not hide each other, and failing workers are not failing partitions', async (t) => {
  const group: JobView = { ...failingJob('g'), kind: 'group', workersFailing: true, unowned: true, slots: [] }
  t.same(jobMetrics([group, { ...failingJob('j'), overdue: true }], () => false).others, {
    job: { ...NO_PROBLEMS, failing: 1, overdue: 1 },
    leader: NO_PROBLEMS,
    group: { ...NO_PROBLEMS, workers_failing: 1, unowned: 1 },
  })
})
