import { clusterMs, fencingToken, INTERNAL_OP, logIndex, OK, term } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import t from '#tap'
import { tokenOf } from '../../support/replies.js'
import { acquire, codeOf, Driver, renew, timeEntry } from './driver.js'

t.test('the first entry of a term holds the watermark for a second, so that holders can reconnect', async (t) => {
  const d = new Driver()
  d.at(20_000, acquire('a', 'h1'))
  d.term = 2
  d.at(20_900, timeEntry)
  d.at(21_500, timeEntry)
  t.same([d.machine.timeMs, d.machine.watermarkMs], [21_500, 20_000])
  t.same(d.execute(21_800, acquire('a', 'h2')), { code: codeOf('LEASE_HELD'), fields: ['h1', 0, null, false] })
  t.same(d.execute(21_899, renew('a', 1)), { code: OK, fields: [1, 1_000, 1_000, false, 'h1', 21_899] })
  d.at(21_900, timeEntry)
  t.equal(d.machine.watermarkMs, 21_900, 'afterwards it equals cluster time again')
})

t.test('a lease that was not renewed during the hold expires right after it', async (t) => {
  const d = new Driver()
  d.at(20_000, acquire('a', 'h1'))
  d.term = 2
  d.at(20_900, timeEntry)
  t.same(d.at(21_899, timeEntry).events, [])
  t.match(d.at(21_900, timeEntry).events, [{ type: 'expired', name: 'a' }])
})

t.test('a hold starts at most every 10 s, however often the leader changes', async (t) => {
  const d = new Driver()
  const watermarks: number[] = []
  for (let timeMs = 20_000; timeMs <= 32_000; timeMs += 500) {
    d.term++
    d.at(timeMs, timeEntry)
    watermarks.push(d.machine.watermarkMs)
  }
  const held = watermarks.map((watermarkMs, i) => watermarkMs !== 20_000 + 500 * i)
  t.same(
    held.map((one, i) => (one ? i : -1)).filter((i) => i >= 0),
    [0, 1, 20, 21],
  )
  t.same(
    [...watermarks].sort((a, b) => a - b),
    watermarks,
    'the watermark never decreases',
  )
})

t.test('another term change does not extend a hold in progress', async (t) => {
  const d = new Driver()
  d.term = 2
  d.at(20_000, timeEntry)
  d.term = 3
  d.at(20_400, timeEntry)
  t.equal(d.machine.watermarkMs, 10_000)
  d.at(21_000, timeEntry)
  t.equal(d.machine.watermarkMs, 21_000)
})

t.test('offers expire against the watermark, and waiters against cluster time', async (t) => {
  const d = new Driver()
  d.at(20_000, acquire('a', 'h1'), acquire('a', 'h2', { waitMs: 60_000 }), acquire('a', 'h3', { waitMs: 1_500 }))
  d.at(21_000, timeEntry)
  t.hasStrict(d.machine.lease('a'), { holder: 'h2', token: 2, ttlMs: 1_000, remainingMs: 1_000, state: 'offered' })
  d.term = 2
  const { settled } = d.at(21_900, timeEntry)
  t.same(settled, [{ waiter: 2, reply: { code: codeOf('LEASE_HELD'), fields: ['h2', 100, null, false] } }])
  t.hasStrict(d.machine.lease('a'), { remainingMs: 100, state: 'offered' })
  t.equal(d.execute(22_500, renew('a', 2)).code, OK, 'claimed after its window, but before the watermark passed it')
})

t.test('an entry whose index, term or time is out of order is rejected', async (t) => {
  const d = new Driver()
  d.term = 3
  d.at(20_000, timeEntry)
  const next = d.entry(20_000, [timeEntry])
  const machine = d.machine
  t.throws(() => machine.apply({ ...next, index: logIndex(1) }), /is not after applied entry/)
  t.throws(() => machine.apply({ ...next, term: term(2) }), /term 2 is below 3/)
  t.throws(() => machine.apply({ ...next, timeMs: clusterMs(19_999) }), /time 19999 goes backward/)
  t.ok(machine.apply(next))
})

t.test('an unknown command throws', async (t) => {
  const d = new Driver()
  t.throws(() => d.at(20_000, { op: 99 } as unknown as typeof timeEntry), /unknown command.*: {"op":99}/)
})

t.test('the fencing token counter can be raised, but never lowered or overflowed', async (t) => {
  const d = new Driver()
  const raise = (floor: number) => ({ op: INTERNAL_OP.raiseTokens, floor: fencingToken(floor) })
  d.at(20_000, raise(2 ** 40), raise(5))
  t.equal(tokenOf(d.execute(20_000, acquire('a', 'h'))), 2 ** 40)
  d.reload()
  t.equal(tokenOf(d.execute(20_000, acquire('b', 'h'))), 2 ** 40 + 1)
  d.at(20_000, raise(Number.MAX_SAFE_INTEGER))
  t.equal(tokenOf(d.execute(20_000, acquire('c', 'h'))), Number.MAX_SAFE_INTEGER)
  t.throws(() => d.at(20_000, acquire('d', 'h')), /used up/)
})

t.test('a reloaded machine reports its last index, term and fencing token', async (t) => {
  const d = new Driver()
  d.term = 2
  d.at(20_000, acquire('a', 'h'), acquire('b', 'h'))
  d.reload()
  t.same(d.machine.position, { index: 3, term: 2, token: 2 })
})

t.test('inconsistent limits are rejected', async (t) => {
  t.throws(() => new Machine({ tombstonesMax: 5, tombstonesPerRow: 2 }), /tombstonesPerRow must divide tombstonesMax/)
  t.throws(() => new Machine({ holdMs: 10_000 }), /holdMs must be less than holdEveryMs/)
})
