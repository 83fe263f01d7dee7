import { OFFERED, OK, QUEUED } from '@leasehold/protocol'
import t from '#tap'
import {
  acquire,
  cancelWait,
  codeOf,
  Driver,
  release,
  renew,
  request,
  revoke,
  stored,
  timeEntry,
  waiterLost,
} from './driver.js'

const LOST = codeOf('LEASE_LOST')
const STALE = codeOf('STALE')
const attempt = (key: number | string, more = {}, token = {}) =>
  acquire('a', 'h1', { principal: 'p', ttlMs: 5_000, request: { ...request(key, 10_000), ...token }, ...more })
const count = (d: Driver, table: string) => stored(d.machine).filter(([name]) => name === table).length

t.test('a retry gets the same grant with its current remaining time', async (t) => {
  const d = new Driver()
  t.same(d.execute(10_000, attempt(1)), { code: OK, fields: [1, 5_000, 5_000, false, 'h1', 10_000] })
  t.same(d.execute(11_000, attempt(1)), { code: OK, fields: [1, 5_000, 4_000, true, 'h1', 11_000] })
  d.at(12_000, renew('a', 1))
  d.reload()
  t.same(d.execute(12_500, attempt(1)), { code: OK, fields: [1, 5_000, 4_500, true, 'h1', 12_500] })
  t.equal(d.machine.historyRange.last, 1, 'only one grant was made')
})

t.test('a late retry learns that its grant has ended and is never granted again', async (t) => {
  const d = new Driver()
  d.at(10_000, attempt(1))
  d.at(10_001, release('a', 1))
  t.same(d.execute(10_002, attempt(1)), { code: LOST, fields: [1, 'released'] })
  d.at(10_003, attempt(2))
  t.same(d.execute(15_003, attempt(2)), { code: LOST, fields: [2, 'expired'] })
  t.equal(d.machine.lease('a'), null)
})

t.test('a retry joins the pending wait, then gets the offer, and after the claim gets the grant', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0', { ttlMs: 60_000 }))
  t.same(d.execute(10_001, attempt(1, { waitMs: 9_000 })), { code: QUEUED, fields: [1] })
  t.same(
    d.execute(10_002, attempt(1, { waitMs: 4_000 })),
    { code: QUEUED, fields: [1] },
    'even with a different waitMs',
  )
  t.equal(d.machine.waiterCount, 1)
  d.at(10_003, release('a', 1))
  t.same(d.execute(11_003, attempt(1, { waitMs: 9_000 })), { code: OFFERED, fields: [2, 2_000, 5_000, true] })
  d.at(11_004, renew('a', 2))
  t.same(d.execute(12_004, attempt(1)), { code: OK, fields: [2, 5_000, 4_000, true, 'h1', 12_004] })
})

t.test('LEASE_HELD is a final outcome and is replayed', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0', { meta: 'm' }))
  t.same(d.execute(10_100, attempt(1)), { code: codeOf('LEASE_HELD'), fields: ['h0', 900, 'm', false] })
  d.at(10_200, release('a', 1))
  d.reload()
  t.same(d.execute(10_300, attempt(1)), { code: codeOf('LEASE_HELD'), fields: ['h0', 700, 'm', true] })
  t.same(d.execute(20_000, attempt(1)).fields, ['h0', 0, 'm', true])
})

t.test('a revoke executes once, and LEASE_NOT_FOUND is replayed too', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h1'))
  t.same(d.execute(10_001, revoke('a', request(1, 10_000))), { code: OK, fields: [1, false] })
  d.at(10_002, acquire('a', 'h2'))
  d.reload()
  t.same(d.execute(10_003, revoke('a', request(1, 10_000))), { code: OK, fields: [1, true] })
  t.equal(d.machine.lease('a')!.holder, 'h2', 'the next holder is left alone')
  t.equal(d.execute(10_004, revoke('b', request(2, 10_000))).code, codeOf('LEASE_NOT_FOUND'))
  d.at(10_005, acquire('b', 'h2'))
  t.equal(d.execute(10_006, revoke('b', request(2, 10_000))).code, codeOf('LEASE_NOT_FOUND'))
  d.at(10_007, cancelWait('operator', 's:1', 3), cancelWait('operator', 's:1', 2))
  t.equal(d.execute(10_008, revoke('b', request(3, 10_000))).code, STALE, 'canceled before it arrived')
})

t.test('a request token reused with different parameters is rejected, and its record is unchanged', async (t) => {
  const d = new Driver()
  d.at(10_000, attempt(1))
  const others = [
    { name: 'b' },
    { holder: 'h2' },
    { ttlMs: 5_001 },
    { priority: 1 },
    { lockDelayMs: 1 },
    { meta: '' },
    { meta: 'null' },
  ]
  for (const other of others) t.equal(d.execute(10_001, attempt(1, other)).code, codeOf('IDEMPOTENCY_MISMATCH'))
  t.equal(d.execute(10_002, revoke('a', request(1), 'p')).code, codeOf('IDEMPOTENCY_MISMATCH'))
  t.same(d.execute(10_003, attempt(1)), { code: OK, fields: [1, 5_000, 4_997, true, 'h1', 10_003] })
  t.equal(d.execute(10_004, attempt('1', { name: 'b' })).code, OK, 'a string key differs from a numeric key')
  t.equal(d.execute(10_004, attempt(1, { name: 'c' }, { scope: 's:2' })).code, OK, 'keys are scoped by session')
  t.equal(d.execute(10_004, attempt(1, { name: 'd', principal: 'q' })).code, OK, 'keys are scoped by principal')
})

t.test('requests below the ack mark lose their records and never execute again', async (t) => {
  const d = new Driver()
  d.at(10_000, attempt(1), attempt(2, { name: 'b' }), attempt(3, { name: 'c' }), attempt('k', { name: 'e' }))
  t.equal(count(d, 'records'), 4)
  d.at(10_001, attempt(4, { name: 'd' }, { lowest: 3 }))
  t.equal(count(d, 'records'), 3)
  t.equal(d.execute(10_002, attempt(2, { name: 'b' })).code, STALE)
  t.equal(d.execute(10_002, attempt(3, { name: 'c' })).code, OK, 'the record at the mark is kept')
  t.equal(d.execute(10_002, attempt(5, { name: 'f' }, { lowest: 6 })).code, STALE, 'a request below its own mark')
  t.same(d.execute(10_003, cancelWait('p', 's:1', 2)), { code: OK, fields: [false] }, 'nothing to cancel')
  d.at(10_004, attempt(2 ** 52, { name: 'g' }, { lowest: 2 ** 52 }))
  t.equal(count(d, 'records'), 2)
})

t.test('an existing record is replayed regardless of the age of the request', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0', { ttlMs: 3_600_000 }))
  const longWait = attempt(1, { waitMs: 3_000_000 })
  d.at(10_000, longWait)
  t.equal(d.execute(1_210_000, longWait).code, QUEUED, 'after twice the retention')
  d.at(1_210_001, release('a', 1))
  t.equal(d.execute(1_210_002, longWait).code, OFFERED)
})

t.test('a request first sent more than one retention period ago is not executed', async (t) => {
  const d = new Driver()
  t.equal(d.execute(610_000, attempt(1)).code, OK, 'first sent exactly 600 s ago')
  t.equal(d.execute(610_001, attempt(2, { name: 'b' })).code, STALE)
  t.equal(d.machine.lease('b'), null)
  t.equal(d.execute(610_001, attempt('k', { name: 'b' })).code, STALE, 'also with a string key')
})

t.test('records are kept for one retention period after their outcome', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0', { ttlMs: 60_000 }), attempt('k', { waitMs: 50_000 }))
  d.at(60_000, timeEntry)
  t.equal(
    d.execute(660_000, attempt('k', {}, { knownMs: 660_000 })).code,
    codeOf('LEASE_HELD'),
    'the wait timed out at 60 s',
  )
  t.equal(d.execute(660_001, attempt('k', {}, { knownMs: 660_001 })).code, OK, 'afterwards it is a new request')
  t.equal(count(d, 'records'), 1)
})

t.test('an expired record is ignored before it is swept', async (t) => {
  const d = new Driver({ sweepPerEntryMax: 1 })
  d.at(
    10_000,
    attempt('k1', { ttlMs: 100 }),
    attempt('k2', { name: 'b', ttlMs: 100 }),
    attempt('k3', { name: 'c', ttlMs: 100 }),
  )
  for (let i = 0; i < 3; i++) d.at(11_000, timeEntry)
  const { moreDue, replies } = d.at(610_001, attempt('k2', {}, { knownMs: 610_001 }), cancelWait('p', 's:1', 'k3'))
  t.equal(moreDue, false)
  t.same(
    replies.map(({ code }) => code),
    [OK, OK],
  )
  t.equal(count(d, 'records'), 2)
})

t.test('an ack mark is kept for one retention period after its last raise, even without records', async (t) => {
  const d = new Driver()
  const late = attempt(1, {}, { knownMs: 10_000 })
  d.at(10_000, late)
  d.at(10_001, release('a', 1))
  d.at(15_000, cancelWait('p', 's:1', 9))
  d.at(20_000, attempt(2, { name: 'b', ttlMs: 100 }, { lowest: 3, knownMs: 20_000 }))
  t.equal(count(d, 'records'), 1)
  d.reload()
  d.at(615_001, timeEntry)
  t.same([count(d, 'records'), count(d, 'marks')], [0, 1])
  t.equal(d.execute(620_000, attempt(1, {}, { knownMs: 620_000 })).code, STALE, 'a duplicate that understates its age')
  d.at(620_001, timeEntry)
  t.equal(count(d, 'marks'), 0)
  t.equal(d.execute(620_001, late).code, STALE, 'afterwards it is rejected as too old')
})

t.test('an expired ack mark is ignored before it is swept', async (t) => {
  const d = new Driver({ sweepPerEntryMax: 1 })
  d.at(10_000, attempt(5, { ttlMs: 100 }, { lowest: 5 }))
  d.at(10_000, attempt(5, { name: 'b', ttlMs: 100 }, { lowest: 5, scope: 's:2' }))
  for (let i = 0; i < 3; i++) d.at(11_000, timeEntry)
  const known = { knownMs: 610_001 }
  const { replies } = d.at(
    610_001,
    attempt(2, {}, known),
    attempt(2, { name: 'c' }, { ...known, scope: 's:2', lowest: 1 }),
  )
  t.same(
    replies.map(({ code }) => code),
    [OK, OK],
  )
})

t.test('only the principal at its record limit is rejected, and no record is evicted', async (t) => {
  const d = new Driver({ recordsPerPrincipalMax: 3 })
  d.at(10_000, attempt('k1'), attempt('k2'), attempt('k3'))
  t.equal(d.execute(10_001, attempt('k4', { name: 'b' })).code, codeOf('LIMIT_REACHED'))
  t.equal(d.machine.lease('b'), null)
  t.equal(d.execute(10_001, attempt('k1')).code, OK, 'its existing records are still replayed')
  t.equal(d.execute(10_001, attempt('k4', { name: 'b', principal: 'q' })).code, OK)
  t.equal(
    d.execute(10_001, attempt('k5', { name: 'c', request: null })).code,
    OK,
    'no request token, so no record is needed',
  )
  t.equal(d.execute(10_001, cancelWait('p', 's:1', 'k6')).code, codeOf('LIMIT_REACHED'))
  t.equal(
    d.execute(10_001, attempt(9, {}, { scope: 's:2', lowest: 9 })).code,
    codeOf('LIMIT_REACHED'),
    'marks count, too',
  )
  t.equal(count(d, 'marks'), 0)
  t.equal(
    d.execute(610_001, attempt('k4', { name: 'd' }, { knownMs: 610_000 })).code,
    OK,
    'accepted once records expire',
  )
})

t.test('a waiter is removed when the ack mark passes its request', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0'))
  d.at(10_001, attempt(1, { waitMs: 9_000 }), attempt(2, { waitMs: 9_000 }))
  const { settled } = d.at(10_002, attempt(3, { name: 'b' }, { lowest: 3 }))
  t.same(
    settled.map(({ waiter, reply }) => [waiter, reply.code]),
    [
      [1, STALE],
      [2, STALE],
    ],
  )
  t.equal(d.machine.waiterCount, 0)
})

t.test('an unlimited wait keeps its place and its outcome when the ack mark passes it', async (t) => {
  const d = new Driver()
  const forever = (key: number) => attempt(key, { waitForever: true })
  d.at(10_000, acquire('a', 'h0', { ttlMs: 60_000 }), forever(1), forever(2), attempt(3, { name: 'b' }), waiterLost(1))
  t.equal(d.at(15_000, timeEntry).settled.length, 1, 'the first is evicted')
  t.same(d.at(15_001, attempt(4, { name: 'c' }, { lowest: 4 })).settled, [])
  t.equal(count(d, 'records'), 3)
  d.reload()
  t.same(d.execute(15_002, forever(1)), { code: QUEUED, fields: [1] })
  d.at(15_003, release('a', 1))
  d.at(15_004, attempt(99, { name: 'd' }, { lowest: 99 }))
  t.equal(d.execute(15_005, forever(1)).code, OFFERED)
  t.same(d.execute(15_006, cancelWait('p', 's:1', 2)), { code: OK, fields: [true] })
  t.equal(d.machine.waiterCount, 0)
})

t.test('a retry reconnects a disconnected waiter', async (t) => {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0', { ttlMs: 60_000 }))
  d.at(10_001, attempt(1, { waitMs: 50_000 }))
  d.at(10_002, waiterLost(1))
  d.at(12_000, attempt(1, { waitMs: 50_000 }))
  t.same(d.at(20_000, timeEntry).settled, [])
  t.equal(d.machine.waiterCount, 1)
})
