/** `acknowledge` and `keepRecord`. */
import { type Command, OFFERED, OK, OP, QUEUED } from '@leasehold/protocol'
import t from '#tap'
import { acquire, cancelWait, codeOf, Driver, release, request, stored, timeEntry, waiterLost } from './driver.js'

const STALE = codeOf('STALE')
const SENDER = { principal: 'p', scope: 's:1' }
const keepRecord = (key: number, keep = true): Command => ({ op: OP.keepRecord, ...SENDER, key, keep })
const acknowledge = (lowest: number): Command => ({ op: OP.acknowledge, ...SENDER, lowest })
const wait = (key: number, more = {}, scope = 's:1', lowest = key) =>
  acquire('a', 'h1', { principal: 'p', waitMs: 3_600_000, request: request(key, 10_000, lowest, scope), ...more })
const keys = (d: Driver) => stored(d.machine).flatMap(([table, , fields]) => (table === 'records' ? [fields[2]] : []))

/** Request 1 waits for a lease that has the fencing token 1. */
function waiting(): Driver {
  const d = new Driver()
  d.at(10_000, acquire('a', 'h0', { ttlMs: 86_400_000 }), wait(1))
  return d
}

t.test('acknowledge drops the records below it, and stores nothing for an unknown session', async (t) => {
  const d = new Driver()
  t.same([d.execute(10_000, acknowledge(9)).code, d.machine.recordCount], [OK, 0])
  d.at(10_000, ...[1, 2, 3].map((key) => wait(key, { name: `n${key}` }, 's:1', 1)))
  d.at(10_001, acknowledge(3), acknowledge(2))
  t.same(keys(d), [3])
  t.equal(d.execute(10_002, wait(2, { name: 'n2' })).code, STALE)
})

t.test('a kept wait can be retried and canceled in every state, whenever the mark passes it', async (t) => {
  const states = {
    queued: { commands: [], retry: QUEUED },
    evicted: { commands: [waiterLost(1)], retry: QUEUED },
    offered: { commands: [release('a', 1)], retry: OFFERED },
  }
  for (const [state, { commands, retry }] of Object.entries(states)) {
    // By the later time the mark has expired, so the next one starts from 0.
    for (const atMs of [10_000, 3_000_000]) {
      const d = waiting()
      t.same(d.execute(10_000, keepRecord(1)), { code: OK, fields: [true] })
      if (atMs > 10_000) d.at(10_000, acknowledge(2))
      d.at(atMs, timeEntry, ...commands)
      const laterMs = atMs + (state === 'evicted' ? 5_000 : 0)
      d.at(laterMs, acknowledge(50))
      d.reload()
      d.at(laterMs, acknowledge(60))
      t.equal(d.execute(laterMs, wait(1)).code, retry, `${state} at ${atMs} ms`)
      t.same(d.execute(laterMs, cancelWait('p', 's:1', 1)).fields, [true])
      t.same([d.machine.waiterCount, d.machine.leaseCount], [0, state === 'offered' ? 0 : 1])
      d.at(laterMs, keepRecord(1, false))
      t.same([keys(d), d.execute(laterMs, wait(1)).code], [[], STALE])
    }
  }
})

t.test('a record that is no longer kept stays until the mark passes it', async (t) => {
  const d = waiting()
  d.at(10_001, keepRecord(1), release('a', 1), release('a', 2), keepRecord(1, false))
  t.equal(d.execute(10_002, wait(1)).code, codeOf('LEASE_LOST'), 'a duplicate is not granted again')
  d.reload()
  d.at(10_003, acknowledge(2))
  t.same(keys(d), [])
  t.same(d.execute(10_004, keepRecord(1)).fields, [false], 'a late duplicate revives nothing')
})

t.test('ending the exemption of a passed wait removes its waiter', async (t) => {
  const d = waiting()
  const { settled } = d.at(10_001, keepRecord(1), acknowledge(2), keepRecord(1, false))
  t.same([settled.map(({ reply }) => reply.code), d.machine.waiterCount, keys(d)], [[STALE], 0, []])
})

t.test('a kept record expires like any other, and belongs to its session', async (t) => {
  const d = waiting()
  t.same(d.execute(10_000, { op: OP.keepRecord, ...SENDER, principal: 'q', key: 1, keep: false }).fields, [false])
  d.at(10_000, keepRecord(1), acknowledge(2), cancelWait('p', 's:1', 1))
  d.at(610_001, timeEntry)
  t.equal(d.machine.recordCount, 0)
})

t.test('the mark of an HTTP sequence spares no unlimited wait', async (t) => {
  const d = new Driver()
  const forever = (key: number, lowest: number) => wait(key, { waitForever: true }, 'h:id', lowest)
  d.at(10_000, acquire('a', 'h0', { ttlMs: 60_000 }), forever(1, 0), forever(2, 0), waiterLost(1))
  d.at(15_000, forever(3, 3))
  t.same([keys(d), d.machine.waiterCount], [[3], 1])
})

t.test('an idle HTTP sequence rejects duplicates for 10 minutes, then leaves nothing and can continue', async (t) => {
  const d = new Driver()
  const send = (key: number, atMs: number) =>
    d.execute(atMs, acquire(`n${key}`, 'p', { request: request(key, atMs, key, 'h:id') })).code
  t.same([send(2, 10_000), send(3, 10_000), send(2, 610_000)], [OK, OK, STALE])
  d.at(610_001, timeEntry)
  t.same([d.machine.recordCount, d.machine.recordBytes], [0, 0])
  t.same([send(4, 610_002), send(3, 610_003)], [OK, STALE])
})

t.test('the error at the limit states it as a rate', async (t) => {
  const d = new Driver({ recordsPerPrincipalMax: 2, retentionMs: 500 })
  const keyed = (key: string) => acquire(key, 'p', { request: request(key, 10_000, 0, 'p:p') })
  const { replies } = d.at(10_000, keyed('a'), keyed('b'), keyed('c'))
  t.match(replies[2]!.fields[0], /limit of 2 .* for 0.5 s, which allows 4 a second\. Send Leasehold-Sequence/)
})
