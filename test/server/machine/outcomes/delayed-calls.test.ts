/** A call that an outage has delayed repeats no run, and a host that cannot start the job makes nobody skip it. */
import { type Acquire, OK, OUTCOME_FORMAT, RUNS_FORMAT } from '@leasehold/protocol'
import t from '#tap'
import { acquire, cancelWait, codeOf, request, revoke, transfer } from '../driver.js'
import {
  FAILURE,
  grantOf,
  HOUR_MS,
  jobDelete,
  jobHeldIn,
  OutcomeFixture,
  raiseFormat,
  SUCCESS,
  trimOutcomes,
} from './fixture.js'

const AT_LEAST_MS = 5_000
const JOB = { record: 'job', ttlMs: AT_LEAST_MS } as const
const RETRIED = { ...JOB, attempts: 2, atLeastMs: AT_LEAST_MS } as const
const KEPT = { keepMs: AT_LEAST_MS }
/** Longer than any lease or window here. */
const DELAY_MS = 60_000

const delayed = (ageMs: number, more: Partial<Acquire> = {}): Acquire =>
  acquire('j', 'late', { ...JOB, atLeastMs: AT_LEAST_MS, ageMs, ...more })

/** The reply to a call that began just before `meanwhile`. */
function callAround(meanwhile: (f: OutcomeFixture) => unknown, more: Partial<Acquire> = {}) {
  const f = new OutcomeFixture()
  const beganMs = f.nowMs
  meanwhile(f)
  f.pass(DELAY_MS)
  return { f, reply: f.execute(delayed(f.nowMs - beganMs, more)) }
}

const beforeCanceledAcquire = (report: object) => (f: OutcomeFixture) => {
  f.run('j', JOB, { ...report, ...KEPT })
  f.pass(AT_LEAST_MS)
  f.start('j', { ...JOB, request: request(1) })
  f.execute(cancelWait('a', 's:1', 1))
}

t.test('a delayed call is skipped by every run that held the lease for atLeast', async (t) => {
  const runs: Record<string, [(f: OutcomeFixture) => unknown, state: string | undefined]> = {
    'a success': [(f) => f.run('j', JOB, { ...SUCCESS, ...KEPT }), 'succeeded'],
    'a failure': [(f) => f.run('j', JOB, { ...FAILURE, ...KEPT }), 'failed'],
    'a crash': [(f) => f.start('j', JOB), 'failed'],
    'a run without an outcome': [(f) => f.run('j', JOB, KEPT), undefined],
    'a run that outlasted atLeast': [
      (f) => {
        const token = f.start('j', { ...JOB, ttlMs: HOUR_MS })
        f.pass(AT_LEAST_MS)
        f.release('j', token, SUCCESS)
      },
      'succeeded',
    ],
    'a success that a canceled acquire followed': [beforeCanceledAcquire(SUCCESS), 'succeeded'],
    'a failure that a canceled acquire followed': [beforeCanceledAcquire(FAILURE), 'failed'],
    'a run without an outcome that a canceled acquire followed': [beforeCanceledAcquire({}), undefined],
  }
  for (const [what, [run, state]] of Object.entries(runs))
    for (const more of [{}, RETRIED]) {
      const { f, reply } = callAround(run, more)
      t.equal(jobHeldIn(reply)?.state, state, what)
      t.equal(f.machine.leaseCount, 0, `${what}: the lease stays free`)
    }
})

t.test('a delayed call runs if it would have run on time', async (t) => {
  const others: Record<string, (f: OutcomeFixture) => unknown> = {
    nothing: () => {},
    'a plain lock': (f) => f.start('j', {}),
    'a leader': (f) => f.start('j', { record: 'leader' }),
    'a canceled acquire': (f) => [f.start('j', { ...JOB, request: request(1) }), f.execute(cancelWait('a', 's:1', 1))],
    'an early release': (f) => f.run('j', JOB, FAILURE),
    'a transfer': (f) => {
      const token = f.start('j', JOB)
      for (const command of [acquire('j', 'b', { waitMs: 9_000 }), transfer('j', token, 'b')]) f.execute(command)
    },
    'a revoked run': (f) => [f.start('j', JOB), f.execute(revoke('j'))],
    'a success whose kept lease was revoked': (f) => [f.run('j', JOB, { ...SUCCESS, ...KEPT }), f.execute(revoke('j'))],
    'a revoked window': (f) => {
      f.run('j', RETRIED, FAILURE)
      f.pass(1_000)
      f.run('j', RETRIED, FAILURE, 'b')
      f.execute(revoke('j'))
    },
    'a command that could not start': (f) => f.execute(acquire('j', 'a', { ...JOB, startError: 'not found' })),
  }
  for (const [what, other] of Object.entries(others))
    for (const more of [{}, RETRIED]) t.equal(callAround(other, more).reply.code, OK, what)
})

t.test('a record from before format 8 has no runs that count', async (t) => {
  const f = new OutcomeFixture({}, OUTCOME_FORMAT)
  f.run('j', JOB, SUCCESS)
  f.execute(raiseFormat()[1]!)
  t.equal(f.execute(delayed(1_000)).code, OK)
})

t.test('a run counts from exactly atLeast before the call, by the wall clock', async (t) => {
  for (const [ageMs, code] of [
    [DELAY_MS - AT_LEAST_MS, codeOf('LEASE_HELD')],
    [DELAY_MS - AT_LEAST_MS - 1, OK],
  ] as const) {
    const f = new OutcomeFixture()
    f.run('j', JOB, { ...SUCCESS, ...KEPT })
    f.pass(AT_LEAST_MS)
    f.wallAheadMs = DELAY_MS - AT_LEAST_MS
    t.equal(f.execute(delayed(ageMs)).code, code, `after ${ageMs} ms`)
  }
  const f = new OutcomeFixture()
  f.wallAheadMs = 365 * 24 * HOUR_MS
  f.run('j', JOB, { ...SUCCESS, ...KEPT })
  f.wallAheadMs = 0
  f.pass(DELAY_MS)
  t.equal(f.execute(acquire('j', 'late', { ...JOB, ageMs: 1_000 })).code, OK, "a wrong clock's run skips nobody")
})

t.test('a delayed call shares the result of the window that it missed', async (t) => {
  const open = callAround((f) => f.run('j', RETRIED, FAILURE), RETRIED)
  t.has(jobHeldIn(open.reply), { state: 'retrying', window: 1, retryInMs: 0 })
  const retry = grantOf(open.f.execute(acquire('j', 'late', { ...RETRIED, window: 1 })))
  t.has(retry.recorded, { window: 1, attempt: 2 })

  const failed = callAround((f) => f.run('j', { ...RETRIED, attempts: 1 }, FAILURE), RETRIED)
  t.has(jobHeldIn(failed.reply), { state: 'failed', error: 'TypeError' })
  for (const next of [RETRIED, JOB]) {
    const { reply } = callAround((f) => [f.run('j', RETRIED, SUCCESS), f.pass(DELAY_MS), f.start('j', next)], RETRIED)
    t.has(jobHeldIn(reply), { state: 'succeeded', window: 1 }, 'and not that of a later run')
  }
})

t.test('with slots, a delayed call runs until as many runs have started', async (t) => {
  const slots = { ...JOB, slots: 2 }
  t.equal(callAround((f) => f.start('j', slots), slots).reply.code, OK)
  t.equal(callAround((f) => [f.start('j', slots), f.start('j', slots)], slots).reply.code, codeOf('LEASE_HELD'))
})

t.test('a delayed call without slots is skipped by a run in another slot, also if slot 0 has no record', async (t) => {
  const f = new OutcomeFixture()
  const [first] = [0, 1].map(() => f.start('j', { ...JOB, slots: 2 }))
  f.release('j', first!, SUCCESS)
  f.execute(jobDelete('j'))
  t.equal(jobHeldIn(f.execute(delayed(1_000)))?.state, 'running')
})

t.test('a retry with an age gets the grant of an earlier attempt, unless that came too late', async (t) => {
  const first = acquire('j', 'late', { ...JOB, request: request(1) })
  const retry = (ageMs: number): Acquire => ({ ...first, atLeastMs: AT_LEAST_MS, ageMs })
  const f = new OutcomeFixture()
  f.run('j', JOB, { ...SUCCESS, ...KEPT })
  f.pass(DELAY_MS)
  const { token } = grantOf(f.execute(first))
  t.has(grantOf(f.execute(retry(1_000))), { token, replayed: true })
  t.equal(f.execute(retry(DELAY_MS)).code, codeOf('LEASE_HELD'))
  t.strictSame(f.runs('j'), ['succeeded', 'running'], 'a duplicate ends no grant')
  f.execute(cancelWait('late', 's:1', 1))
  t.strictSame([f.runs('j'), f.machine.leaseCount], [['succeeded'], 0])
})

t.test('a canceled grant is a failure if another caller was skipped for it', async (t) => {
  const cancel = (start: Partial<Acquire>, hasOther: boolean, format?: number): OutcomeFixture => {
    const f = new OutcomeFixture({}, format)
    f.start('j', { ...start, request: request(1) })
    if (hasOther) for (const holder of ['b', 'c']) f.execute(acquire('j', holder, start))
    f.execute(cancelWait('a', 's:1', 1))
    return f
  }
  const f = cancel(JOB, true)
  t.has(f.job('j'), { status: 'failing', failures: 1, lastFailure: { error: 'canceled', holder: 'a' } })
  f.release('j', grantOf(f.execute(delayed(1_000))).token, SUCCESS)
  f.start('j', { ...JOB, request: request(2) })
  f.execute(cancelWait('a', 's:1', 2))
  t.equal(f.job('j').status, 'ok', 'until a caller runs it')
  const others = [cancel(JOB, false), cancel(RETRIED, true), cancel({ ...JOB, daemon: true }, true)]
  for (const other of [...others, cancel(JOB, true, RUNS_FORMAT)]) t.equal(other.job('j').status, 'ok')
})

t.test('a delayed call is rejected if its run may have been forgotten for lack of room', async (t) => {
  const ways: Record<string, (f: OutcomeFixture) => void> = {
    'it got no record': (f) => {
      const token = f.start('other', JOB)
      f.run('j', JOB, { ...SUCCESS, ...KEPT })
      f.release('other', token)
    },
    'its record was evicted': (f) => {
      f.run('j', JOB, { ...SUCCESS, ...KEPT })
      f.run('other', JOB, SUCCESS)
    },
    'its record was shortened to a run that does not count': (f) => {
      f.run('j', JOB, { ...SUCCESS, ...KEPT })
      f.pass(AT_LEAST_MS)
      f.run('j', JOB, SUCCESS)
      f.execute(trimOutcomes(1, 1))
    },
  }
  for (const [way, forget] of Object.entries(ways)) {
    const { f, reply } = callAround((f) => [f.execute(trimOutcomes(1)), forget(f)])
    t.match(reply, { code: codeOf('LIMIT_REACHED'), fields: [/cannot tell whether j has run/, 0] }, way)
    t.equal(f.execute(delayed(1_000)).code, OK, 'a call that began later runs')
  }
})

t.test('a forgotten run rejects no call whose own record reaches back far enough', async (t) => {
  const f = new OutcomeFixture({ outcomeRecordsMax: 1 })
  f.run('j', { ...JOB, expectEveryMs: HOUR_MS }, SUCCESS)
  f.pass(DELAY_MS)
  f.run('other', JOB, SUCCESS)
  t.equal(f.execute(delayed(1_000, { slots: 2 })).code, codeOf('LIMIT_REACHED'), 'unless it has other slots')
  t.equal(f.execute(delayed(1_000)).code, OK)
})

t.test('before format 9, and for other work than jobs, an eviction leaves no trace', async (t) => {
  for (const [record, format] of [
    ['job', RUNS_FORMAT],
    ['leader', undefined],
  ] as const) {
    const f = new OutcomeFixture({ outcomeRecordsMax: 1 }, format)
    for (const name of ['a', 'b']) f.run(name, { record }, SUCCESS)
    for (const command of raiseFormat()) f.execute(command)
    t.equal(f.execute(delayed(1_000)).code, OK, record)
  }
})

t.test('a command that cannot start is a failed run, unless another host has the job', async (t) => {
  const f = new OutcomeFixture()
  const broken = (key: number): Acquire => acquire('j', 'b', { ...JOB, startError: 'not found', request: request(key) })
  for (const _ of ['sent', 'repeated']) t.equal(f.execute(broken(1)).code, codeOf('LEASE_HELD'))
  t.has(f.job('j'), { status: 'failing', failures: 1, heldCount: 0, lastFailure: { holder: 'b', error: 'not found' } })
  f.run('j', JOB, { ...SUCCESS, ...KEPT })
  f.execute(broken(2))
  t.strictSame([f.job('j').status, f.runs('j')], ['ok', ['not found', 'succeeded']])
})

t.test('a revoked run has failed, from format 9', async (t) => {
  const revoked = (start: Partial<Acquire>, format?: number): OutcomeFixture => {
    const f = new OutcomeFixture({}, format)
    f.start('j', start)
    f.execute(revoke('j'))
    return f
  }
  for (const start of [JOB, RETRIED, { ...JOB, daemon: true }])
    t.has(revoked(start).job('j'), { status: 'failing', failures: 1, lastFailure: { error: 'revoked' } })
  t.strictSame(revoked(JOB, RUNS_FORMAT).runs('j'), ['stopped'])
  t.strictSame(revoked({ record: 'leader' }).runs('j'), ['stopped'], 'revoking is how a leader is replaced')

  const f = revoked(JOB)
  f.release('j', 1, SUCCESS)
  t.strictSame([f.job('j').status, f.runs('j')], ['ok', ['succeeded']], 'the work had already finished')
  f.renew('j', f.start('j', JOB), SUCCESS)
  f.execute(revoke('j'))
  t.strictSame(f.runs('j'), ['succeeded', 'succeeded'])
})

t.test('only a later success ends the failure of a job', async (t) => {
  const f = new OutcomeFixture()
  f.run('j', JOB, SUCCESS)
  f.wallAheadMs = -HOUR_MS
  f.run('j', JOB, FAILURE)
  t.equal(f.job('j').status, 'failing', 'not an earlier one under a clock that was ahead')
  f.start('j', { ttlMs: HOUR_MS })
  t.equal(f.job('j').status, 'failing', 'nor a plain lock of its name')

  f.run('new', JOB, FAILURE)
  f.start('new', { ...JOB, ttlMs: HOUR_MS })
  f.pass(HOUR_MS / 2)
  t.equal(f.job('new').status, 'failing', 'nor a long run of a job that has never succeeded')
})
