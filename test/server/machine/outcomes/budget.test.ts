/** The limits on the number and the age of outcome records. */
import { OK } from '@leasehold/protocol'
import t from '#tap'
import { acquire, codeOf, request } from '../driver.js'
import { FAILURE, grantOf, HOUR_MS, OutcomeFixture, SUCCESS } from './fixture.js'

const JOB = { record: 'job' } as const
const KEPT_MS = 60_000
const LIMITS = { outcomeRecordsMax: 3, outcomeKeptMs: KEPT_MS }

/** A table that is full of records that must stay. */
function pinned() {
  const f = new OutcomeFixture(LIMITS)
  f.run('expected', { ...JOB, expectEveryMs: 1_000 }, SUCCESS)
  const running = f.start('running', { ...JOB, ttlMs: 24 * HOUR_MS })
  f.run('window', { ...JOB, attempts: 2, atLeastMs: 2 * HOUR_MS }, SUCCESS)
  return { f, running }
}

t.test('a record outlasts its last change by the age limit, and a failure by twice that', async (t) => {
  const f = new OutcomeFixture(LIMITS)
  f.run('failed', JOB, FAILURE)
  f.run('good', JOB, SUCCESS)
  const after = (ms: number) => {
    f.pass(ms)
    return f.names
  }
  t.strictSame([KEPT_MS - 1, 1, KEPT_MS - 1, 1].map(after), [['failed', 'good'], ['failed'], ['failed'], []])
})

t.test('a full table evicts the record that would expire first', async (t) => {
  const f = new OutcomeFixture(LIMITS)
  f.run('failed', JOB, FAILURE)
  for (const name of ['z', 'y', 'x', 'w']) {
    f.pass(1)
    f.run(name, JOB, SUCCESS)
  }
  t.strictSame(f.names, ['failed', 'w', 'x'])
})

t.test('running work, an open window and an expected job are neither swept nor evicted', async (t) => {
  const { f, running } = pinned()
  f.pass(HOUR_MS)
  f.run('other', JOB, SUCCESS)
  t.strictSame(f.names, ['expected', 'running', 'window'])
  f.release('running', running)
  f.pass(HOUR_MS)
  f.pass(KEPT_MS)
  t.strictSame(f.names, ['expected'])
})

t.test('a full table fails no call without attempts', async (t) => {
  const { f } = pinned()
  for (const record of ['job', 'leader', 'partition', 'workers'] as const) {
    const { token, recorded } = grantOf(f.execute(acquire('other', 'a', { record })))
    t.equal(recorded, undefined)
    t.equal(grantOf(f.renew('other', token, { record, ...FAILURE })).recorded, undefined)
    t.equal(f.release('other', token, FAILURE).code, OK)
  }
})

t.test('a job with attempts does not run without a record', async (t) => {
  const { f, running } = pinned()
  const call = (name: string, key: number) =>
    f.execute(acquire(name, 'a', { ...JOB, attempts: 2, request: request(key) }))
  t.match(call('other', 1), { code: codeOf('LIMIT_REACHED'), fields: [/all 3 outcome records are in use/, 0] })
  t.equal(f.machine.lease('other'), null)
  t.equal(call('expected', 2).code, OK, 'one that has a record runs')
  f.release('running', running)
  t.equal(call('other', 1).code, OK, 'the rejection is not replayed')
})
