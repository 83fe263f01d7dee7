/** The logic of the Jobs view: conditions, counts, the words for errors, and the order of partitions. */
import {
  conditionOfPartition,
  conditionsOf,
  countUrgent,
  explainError,
  factsOf,
  type Job,
  matchesPartition,
  needsAttention,
  partitionsOf,
} from '@leasehold/console/views/jobs/model.js'
import {
  durationMsOf,
  durationScaleOf,
  type Run,
  resultOf,
  startLabelsOf,
} from '@leasehold/console/views/jobs/run-model.js'
import t from '#tap'

const [EARLIER, LATER] = ['2026-11-22T03:00:00.000Z', '2026-11-22T04:00:00.000Z']

const job = (fields: Partial<Job> = {}): Job => ({
  name: 'report',
  kind: 'job',
  status: 'ok',
  failing: false,
  overdue: false,
  unowned: false,
  holders: [],
  holderCount: 0,
  slotCount: 1,
  heldCount: 0,
  failingCount: 0,
  hangingCalls: 0,
  workersFailing: false,
  lastHolder: 'a',
  lastStart: EARLIER,
  lastSuccess: LATER,
  failures: 0,
  lastError: null,
  expectEveryMs: null,
  dueAt: null,
  window: null,
  slots: [],
  ...fields,
})

const slot = (slot: number, fields: Partial<Job['slots'][number]> = {}): Job['slots'][number] => ({
  slot,
  holder: 'worker-1',
  failing: false,
  failures: 0,
  lastSuccess: LATER,
  lastError: null,
  backoffMs: 0,
  hangingCalls: 0,
  ...fields,
})

const labels = (fields: Partial<Job>): string[] => conditionsOf(job(fields)).map(({ label }) => label)
const MOVING = job({ kind: 'group', status: 'unowned', unowned: true, slotCount: 16, heldCount: 15 })

t.test('a job is OK only if its last run succeeded', async (t) => {
  t.strictSame(labels({}), ['OK'])
  t.strictSame(labels({ heldCount: 1 }), ['Running'])
  t.strictSame(labels({ lastSuccess: null }), ['No outcome'])
  t.strictSame(labels({ lastStart: LATER, lastSuccess: EARLIER }), ['No outcome'])
  t.strictSame(
    labels({ kind: 'leader', heldCount: 1, lastSuccess: null }),
    ['OK'],
    'a leader need not report a success',
  )
  t.strictSame(labels({ status: 'failing', failing: true, overdue: true }), ['Failing', 'Overdue'])
  t.strictSame(labels({ status: 'paused' as Job['status'] }), ['paused'], "a newer member's status is not OK")
})

t.test('a retry and the terms of a leader explain a status that the count of failures does not', async (t) => {
  const window = (state: 'running' | 'retrying', attempts: number) => ({ window: { state, attempts, attemptsMax: 3 } })
  t.strictSame(labels(window('retrying', 1)), ['Retrying'])
  t.strictSame(labels({ ...window('running', 2), heldCount: 1 }), ['Retrying'])
  t.strictSame(labels({ ...window('running', 1), heldCount: 1 }), ['Running'])
  t.strictSame(labels({ ...window('retrying', 0), lastSuccess: null }), ['No outcome'], 'its only acquire was canceled')
  t.strictSame(labels({ ...window('retrying', 1), status: 'failing', failing: true }), ['Failing'])
  const facts = (failures: number) => factsOf(job({ kind: 'leader', failing: true, failures }))
  t.strictSame([0, 1, 3].flatMap(facts), ['its last 2 terms failed', 'its last 2 terms failed', '3 failures in a row'])
})

t.test('the scale of durations is linear unless that flattens many bars', async (t) => {
  const minutes = [9, 10, 11, 12].map((count) => count * 60_000)
  const wide = Array.from({ length: 10 }, (_, power) => 9 ** power)
  t.match(durationScaleOf([0, 0]), { isLogarithmic: false, ticksMs: [0, 1] })
  t.match(durationScaleOf([0, ...minutes]), { isLogarithmic: false, ticksMs: [0, 300_000, 600_000, 900_000] })
  t.equal(durationScaleOf(wide).isLogarithmic, true)
  for (const durationsMs of [[0], [0, 0, 1], minutes, wide, [0, 0, 0, 400 * 86_400_000], [400 * 86_400_000]]) {
    const { ticksMs, heightOf } = durationScaleOf(durationsMs)
    t.ok(
      [...durationsMs, ...ticksMs].map(heightOf).every((height) => height >= 0 && height <= 1),
      `${durationsMs} fit`,
    )
  }
})

t.test('a run that has not ended has its time so far, and the newest start always has a label', async (t) => {
  const run = { start: EARLIER, durationMs: null, result: 'paused' } as unknown as Run
  t.strictSame(
    [2_500, -500].map((ms) => durationMsOf(run, Date.parse(EARLIER) + ms)),
    [2_000, 0],
  )
  t.equal(durationMsOf({ ...run, durationMs: 0 }, Date.parse(LATER)), 0)
  t.equal(resultOf(run).label, 'paused', "a newer member's result is shown as it is")
  const days = [0, 1, 2, 3].map((day) => Date.parse(EARLIER) + day * 86_400_000)
  t.match(startLabelsOf(days, 2), ['', /^Nov 2\d$/, '', /^Nov 2\d$/])
})

t.test('a group needs attention only if all its partitions are unowned', async (t) => {
  t.strictSame(conditionsOf(MOVING), [{ label: 'Partly unowned' }])
  t.strictSame(factsOf(MOVING), ['1 of 16 partitions unowned'])
  t.equal(needsAttention(MOVING), false)
  t.equal(needsAttention({ ...MOVING, heldCount: 0 }), true)
})

t.test('the counts are lower bounds only for the status in which the page ends', async (t) => {
  const failing = job({ status: 'failing', failing: true, overdue: true })
  const overdue = job({ status: 'overdue', overdue: true })
  const texts = (jobs: Job[], next: string | null) => countUrgent({ jobs, next }).map(({ text }) => text)
  t.strictSame(texts([failing, failing, overdue, MOVING, job()], 'ok:report'), ['2 failing', '1 overdue'])
  t.strictSame(texts([failing, overdue], 'overdue:report'), ['1 failing', '1 or more overdue'])
  t.strictSame(texts([MOVING], null), [])
})

t.test("only Leasehold's own errors are explained", async (t) => {
  for (const error of ['expired', 'hang', 'timeout', 'revoked', 'released', 'failed']) t.ok(explainError(error), error)
  for (const error of ['TypeError', 'constructor', '__proto__']) t.equal(explainError(error), undefined, error)
})

t.test('partitions are ordered by urgency, and include those without a record', async (t) => {
  const slots = [
    slot(0),
    slot(1, { failures: 1 }),
    slot(2, { holder: null }),
    slot(4, { hangingCalls: 1 }),
    slot(5, { failing: true, failures: 3, holder: 'worker-2' }),
  ]
  const rows = (heldCount: number) => partitionsOf(job({ kind: 'group', slotCount: 6, heldCount, slots }))
  const states = (heldCount: number) => rows(heldCount).map((row) => `${row.slot} ${conditionOfPartition(row).label}`)
  t.strictSame(states(4), ['5 Failing', '4 Hanging', '2 Unowned', '3 Unowned', '1 Running again', '0 OK'])
  t.ok(states(5).includes('3 No record'), 'a worker that records nothing may hold it')
  const found = (search: string) => rows(4).flatMap((row) => (matchesPartition(row, search) ? row.slot : []))
  t.strictSame([found('3'), found('worker-2'), found('').length], [[3], [5], 6])
})
