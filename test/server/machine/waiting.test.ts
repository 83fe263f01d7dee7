import { INTERNAL_OP, OFFERED, OK, PRESENCE_FORMAT, QUEUED } from '@leasehold/protocol'
import t from '#tap'
import {
  acquire,
  cancelWait,
  codeOf,
  Driver,
  register,
  release,
  renew,
  request,
  revoke,
  stored,
  timeEntry,
  transfer,
  waiterLost,
} from './driver.js'

const HELD = codeOf('LEASE_HELD')
const wait = (holder: string, key: number, more = {}) =>
  acquire('a', holder, { waitMs: 60_000, principal: 'p', request: request(key), ttlMs: 10_000, ...more })

/** h1 holds `a` with fencing token 1 and a TTL of 10 s. */
function held(limits = {}): Driver {
  const d = new Driver(limits)
  d.at(10_000, acquire('a', 'h1', { ttlMs: 10_000 }))
  return d
}
const holders = (d: Driver, timeMs: number, count: number) => {
  const seen: string[] = []
  for (let i = 0; i < count; i++) {
    const { token } = d.machine.lease('a')!
    d.at(timeMs, release('a', token))
    seen.push(d.machine.lease('a')?.holder ?? 'free')
  }
  return seen
}

t.test('waiters are served by priority, then by arrival, one per release', async (t) => {
  const d = held()
  d.at(10_001, wait('low', 1, { priority: -1 }), wait('first', 2), wait('second', 3), wait('high', 4, { priority: 5 }))
  t.equal(d.machine.waiterCount, 4)
  t.equal(d.machine.lease('a')!.waiters, 4)
  d.reload()
  t.same(holders(d, 10_002, 5), ['high', 'first', 'second', 'low', 'free'])
})

t.test('a waiter claims its offer with a renewal, and the TTL counts from the claim', async (t) => {
  const d = held()
  t.same(d.execute(10_001, wait('h2', 1, { lockDelayMs: 7 })), { code: QUEUED, fields: [1] })
  const { settled, events } = d.at(10_002, release('a', 1))
  t.same(settled, [{ waiter: 1, reply: { code: OFFERED, fields: [2, 3_000, 10_000, false] } }])
  t.match(events, [
    { type: 'released', cause: 'release', vacant: false },
    { type: 'offered', holder: 'h2', token: 2, cause: 'queue', principal: 'p', reason: null, vacant: false },
  ])
  t.hasStrict(d.machine.lease('a'), { remainingMs: 3_000, state: 'offered' })
  t.same(d.execute(11_000, acquire('a', 'h3')), { code: HELD, fields: ['h2', 2_002, null, false] })
  const claim = d.at(13_001, renew('a', 2))
  t.same(claim.replies[0], { code: OK, fields: [2, 10_000, 10_000, false, 'h2', 13_001] })
  t.match(claim.events, [{ type: 'granted', cause: 'claim', token: 2, renewals: 0 }])
  t.same(d.at(13_002, renew('a', 2)).events, [], 'a renewal emits no event')
  t.match(d.at(13_003, release('a', 2)).events, [{ type: 'released', renewals: 1 }])
})

t.test('an offer lasts no longer than the TTL', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1, { ttlMs: 200 }))
  t.same(d.at(10_002, release('a', 1)).settled[0]!.reply.fields, [2, 200, 200, false])
})

t.test('when a lock-delay ends, a waiter gets the offer before any new request', async (t) => {
  const d = new Driver({ sweepPerEntryMax: 1 })
  d.at(10_000, acquire('a', 'h1', { ttlMs: 10_000, lockDelayMs: 2_000 }), wait('h2', 1), revoke('a'))
  const view = d.machine.lease('a')
  t.hasStrict(view, { holder: 'h1', token: 1, ttlMs: 10_000, remainingMs: 2_000, state: 'delayed', waiters: 1 })
  d.at(10_001, acquire('b', 'h', { ttlMs: 100 }))
  t.same(d.at(11_999, timeEntry).settled, [])
  d.at(11_999, acquire('b', 'h', { ttlMs: 1 }), acquire('c', 'h', { ttlMs: 1 }))
  d.reload()
  const { replies, settled } = d.at(12_000, timeEntry, acquire('a', 'h9'))
  t.same(replies[1], { code: HELD, fields: ['h2', 3_000, null, false] })
  t.same(settled[0]!.reply, { code: OFFERED, fields: [5, 3_000, 10_000, false] })
  t.match(
    d.at(15_000, timeEntry).events,
    [{ type: 'expired', name: 'b' }],
    'the offer has expired too, but is not swept yet',
  )
  t.equal(d.machine.lease('a'), null)
})

t.test('an unclaimed offer goes to the next waiter', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2))
  d.at(10_002, release('a', 1))
  t.same(d.at(13_001, timeEntry).events, [])
  const { events } = d.at(13_002, timeEntry)
  t.match(events, [
    { type: 'expired', cause: 'unclaimed', reason: 'expired', token: 2, vacant: false },
    { type: 'offered', holder: 'h3', token: 3 },
  ])
  t.same(d.execute(13_003, renew('a', 2)).fields, [2, 'expired'], 'a late claim fails')
  t.match(d.at(13_003, release('a', 3)).events, [{ type: 'released', vacant: true }], 'an offer can be released')
})

t.test('a new request cannot jump the queue of an expired, unswept lease', async (t) => {
  const d = held({ sweepPerEntryMax: 1 })
  d.at(10_001, acquire('b', 'h1', { ttlMs: 9_999 }), wait('h2', 1))
  const { replies, settled } = d.at(20_000, acquire('b', 'h9'), acquire('a', 'h9'))
  t.equal(replies[0]!.code, OK)
  t.equal(replies[1]!.code, HELD)
  t.equal(settled[0]!.reply.code, OFFERED)
})

t.test('a wait that times out gets LEASE_HELD with the current holder', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1, { waitMs: 500 }))
  d.at(10_400, renew('a', 1))
  t.same(d.at(10_500, timeEntry).settled, [])
  t.same(d.at(10_501, timeEntry).settled, [{ waiter: 1, reply: { code: HELD, fields: ['h1', 9_899, null, false] } }])
  t.equal(d.machine.waiterCount, 0)
  t.same(
    d.execute(10_600, wait('h2', 1, { waitMs: 500 })),
    { code: HELD, fields: ['h1', 9_800, null, true] },
    'a retry gets the same outcome',
  )
})

t.test('a waiter has a member only while it is queued and connected', async (t) => {
  const d = held()
  t.equal(d.machine.memberOfWaiter(1), null)
  d.at(10_001, wait('h2', 1))
  t.equal(d.machine.memberOfWaiter(1), 'n1')
  d.at(10_002, waiterLost(1))
  t.equal(d.machine.memberOfWaiter(1), null)
})

t.test('a timed-out waiter never gets an offer, even before it is swept', async (t) => {
  const d = held({ sweepPerEntryMax: 1 })
  d.at(10_001, acquire('b', 'h1', { ttlMs: 100 }), wait('h2', 1, { waitMs: 100 }), wait('h3', 2), wait('h4', 3))
  d.at(10_002, waiterLost(2))
  const { settled } = d.at(15_002, release('a', 1))
  t.same(
    settled.map(({ waiter, reply }) => [waiter, reply.code]),
    [
      [1, HELD],
      [2, codeOf('OUTCOME_UNKNOWN')],
      [3, OFFERED],
    ],
  )
})

t.test('a retry of a timed-out wait gets the timeout, even before it is swept', async (t) => {
  const d = held({ sweepPerEntryMax: 1 })
  d.at(10_001, acquire('b', 'h1', { ttlMs: 100 }), wait('h2', 1, { waitMs: 100 }))
  const { replies, settled } = d.at(10_101, wait('h2', 1, { waitMs: 100 }))
  t.same(replies[0], { code: HELD, fields: ['h1', 9_899, null, true] })
  t.equal(settled[0]!.reply.code, HELD)
})

t.test('a disconnected waiter keeps its position if it retries within 5 s', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2))
  d.at(11_000, waiterLost(1), waiterLost(1), waiterLost(99))
  d.at(12_000, waiterLost(1))
  d.reload()
  t.same(d.execute(15_999, wait('h2', 1)), { code: QUEUED, fields: [1] }, 'the same waiter')
  d.at(30_000, timeEntry)
  t.equal(d.machine.lease('a')!.holder, 'h2', 'it kept its position')
})

t.test('a waiter that reconnected to another member is unaffected by the loss of its old connection', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2))
  d.member = 'n2'
  t.same(d.execute(10_500, wait('h2', 1)), { code: QUEUED, fields: [1] }, 'it reconnects to n2 first')
  d.member = 'n1'
  d.at(11_000, waiterLost(1))
  d.at(15_000, register('n1'))
  t.same(d.at(19_000, timeEntry).settled, [])
  t.equal(d.at(20_000, release('a', 1)).settled[0]!.waiter, 1, 'it kept its position')
  d.member = 'n2'
  t.equal(d.machine.waiterCount, 0, 'the waiter of the restarted member is evicted after 5 s')
})

t.test(
  'a waiter that stays disconnected is evicted, and a retry joins the tail with its original deadline',
  async (t) => {
    const d = held()
    d.at(10_001, wait('h2', 1, { waitMs: 8_000 }), wait('h3', 2))
    d.at(11_000, waiterLost(1))
    t.same(d.at(15_999, timeEntry).settled, [])
    const { settled } = d.at(16_000, timeEntry)
    t.same([settled[0]!.waiter, settled[0]!.reply.code], [1, codeOf('OUTCOME_UNKNOWN')])
    d.reload()
    t.same(d.execute(17_000, wait('h2', 1, { waitMs: 8_000 })), { code: QUEUED, fields: [3] })
    t.same(
      d.at(18_001, timeEntry).settled.map(({ waiter, reply }) => [waiter, reply.code]),
      [[3, HELD]],
      'the first attempt fixed the deadline',
    )
  },
)

t.test('after its deadline, an evicted waiter that retries gets LEASE_HELD, or the lease if it is free', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1, { waitMs: 8_000 }), wait('h3', 2, { waitMs: 8_000 }))
  d.at(11_000, waiterLost(1), waiterLost(2))
  d.at(16_000, timeEntry)
  t.equal(d.execute(18_001, wait('h2', 1)).code, HELD)
  d.at(20_000, timeEntry)
  t.equal(d.execute(20_001, wait('h3', 2)).code, OK)
})

t.test('a disconnected waiter times out at its deadline if that comes before the 5 s', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1, { waitMs: 2_000 }))
  d.at(11_000, waiterLost(1))
  t.same(d.at(12_001, timeEntry).settled[0]!.reply.code, HELD)
})

t.test('a restart disconnects only the waiters of that member', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1))
  d.member = 'n2'
  d.at(10_002, wait('h3', 2), wait('h4', 3))
  d.member = 'n3'
  d.at(10_003, wait('h4', 3))
  d.at(11_000, register('n2'))
  d.reload()
  const { settled } = d.at(16_000, timeEntry)
  t.same(
    settled.map(({ waiter }) => waiter),
    [2],
  )
  t.equal(d.machine.waiterCount, 2)
})

t.test('a full queue rejects a request without recording it, so a later retry can join', async (t) => {
  const d = held({ waitersPerNameMax: 2 })
  d.at(10_001, wait('h2', 1), wait('h3', 2))
  t.equal(d.execute(10_002, wait('h4', 3)).code, codeOf('LIMIT_REACHED'))
  t.equal(stored(d.machine).filter(([table]) => table === 'records').length, 2)
  d.at(10_003, release('a', 1))
  t.equal(d.execute(10_004, wait('h4', 3)).code, QUEUED)
})

t.test('a transfer offers the lease to the first waiter with that holder name, ahead of all others', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2), wait('h3', 3, { priority: 1 }))
  const { replies, settled, events } = d.at(10_002, transfer('a', 1, 'h3'))
  t.same(replies[0], { code: OK, fields: [false] })
  t.same(settled, [{ waiter: 3, reply: { code: OFFERED, fields: [2, 3_000, 10_000, false] } }])
  t.match(events, [
    { type: 'transferred', reason: 'transferred', cause: 'transfer', token: 1, vacant: false },
    { type: 'offered', holder: 'h3', cause: 'transfer', token: 2 },
  ])
  t.same(d.execute(10_003, transfer('a', 1, 'h3')), { code: OK, fields: [true] }, 'a retry succeeds as a replay')
  t.same(d.execute(10_003, transfer('a', 1, 'h2')), { code: codeOf('LEASE_LOST'), fields: [1, 'transferred'] })
  t.same(d.execute(10_003, release('a', 1)), { code: codeOf('LEASE_LOST'), fields: [1, 'transferred'] })
})

t.test('a transfer to a holder that is not waiting fails and keeps the lease', async (t) => {
  const d = held({ sweepPerEntryMax: 1 })
  t.equal(d.execute(10_001, transfer('a', 1, 'h3')).code, codeOf('NO_SUCH_WAITER'))
  d.at(10_001, acquire('b', 'h1', { ttlMs: 100 }), wait('h3', 1, { waitMs: 100 }))
  t.equal(d.execute(10_101, transfer('a', 1, 'h3')).code, codeOf('NO_SUCH_WAITER'), 'also if its wait has timed out')
  t.equal(d.execute(10_102, renew('a', 1)).code, OK)
  t.same(d.execute(10_103, transfer('a', 7, 'h3')), { code: codeOf('LEASE_LOST'), fields: [7, 'unknown'] })
})

t.test('a canceled waiter leaves the queue at once, and a late retry is never granted', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2))
  const { replies, settled } = d.at(10_002, cancelWait('p', 's:1', 1))
  t.same(replies[0], { code: OK, fields: [true] })
  t.same(d.execute(10_002, cancelWait('p', 's:1', 1)).fields, [true], 'a repeated cancel has the same reply')
  t.same(d.execute(10_002, cancelWait('other', 's:1', 2)).fields, [false], 'another principal matches nothing')
  t.same([settled[0]!.waiter, settled[0]!.reply.code], [1, codeOf('STALE')])
  t.equal(d.machine.waiterCount, 1)
  d.reload()
  d.at(10_003, release('a', 1))
  t.equal(d.machine.lease('a')!.holder, 'h3')
  d.at(10_003, release('a', 2))
  t.equal(d.execute(10_004, wait('h2', 1)).code, codeOf('STALE'))
  t.equal(d.machine.lease('a'), null)
})

t.test('a cancellation releases an offer or a grant that raced with it', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2), release('a', 1))
  const { events } = d.at(10_002, cancelWait('p', 's:1', 1))
  t.match(events, [
    { type: 'released', reason: 'released', cause: 'gave-up', token: 2, vacant: false },
    { type: 'offered', token: 3, holder: 'h3' },
  ])
  t.same(d.execute(10_003, wait('h2', 1)), { code: codeOf('LEASE_LOST'), fields: [2, 'released'] })
  d.at(10_004, renew('a', 3))
  t.match(d.at(10_005, cancelWait('p', 's:1', 2)).events, [
    { type: 'released', cause: 'gave-up', token: 3, vacant: true },
  ])
  t.same(d.at(10_006, cancelWait('p', 's:1', 2)).events, [], 'a second cancellation does nothing')
})

t.test('a request canceled before it arrives is never granted', async (t) => {
  const d = new Driver()
  t.same(d.execute(10_001, cancelWait('p', 's:1', 1)), { code: OK, fields: [false] })
  t.equal(d.execute(10_002, wait('h2', 1)).code, codeOf('STALE'))
  t.equal(d.machine.lease('a'), null)
})

t.test('a cancellation after an eviction is final too', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1))
  d.at(10_001, waiterLost(1))
  d.at(16_000, cancelWait('p', 's:1', 1))
  t.equal(d.execute(16_001, wait('h2', 1)).code, codeOf('STALE'))
})

t.test('a waiter without a time limit never times out, and regains its place after an eviction', async (t) => {
  const d = new Driver()
  const forever = (holder: string, key: number) => wait(holder, key, { waitMs: 0, waitForever: true })
  const anonymous = { ...forever('h5', 4), request: null }
  d.at(10_000, acquire('a', 'h1', { ttlMs: 1e10 }), forever('h2', 1), forever('h3', 2), forever('h4', 3), anonymous)
  d.reload()
  t.same(d.at(1e9, waiterLost(1), waiterLost(3), waiterLost(4)).settled, [])
  t.same(
    d.machine.waiters('a', 2).waiters.map(({ remainingMs }) => remainingMs),
    [5_000, 3_600_000],
  )
  t.equal(d.at(1e9 + 5_000, timeEntry).settled.length, 3)
  d.reload()
  t.same(d.execute(1e9 + 600_000, wait('h2', 1)), { code: QUEUED, fields: [1] })
  d.at(1e9 + 600_000, cancelWait('p', 's:1', 3))
  t.equal(d.execute(1e9 + 600_000, forever('h4', 3)).code, codeOf('STALE'))
  d.reload()
  t.same(holders(d, 2e9, 3), ['h2', 'h3', 'free'])
  t.same(d.machine.waiters('a', 2), { waiters: [], count: 0 })
})

t.test('a pending expiry is processed before a cancellation', async (t) => {
  const d = held({ sweepPerEntryMax: 1 })
  d.at(10_001, acquire('b', 'h1', { ttlMs: 100 }), wait('h2', 1, { ttlMs: 500 }))
  const { events } = d.at(20_000, cancelWait('p', 's:1', 1))
  t.same(
    events.map((e) => [e.name, e.type, e.cause]),
    [
      ['b', 'expired', 'ttl'],
      ['a', 'expired', 'ttl'],
      ['a', 'offered', 'queue'],
      ['a', 'released', 'gave-up'],
    ],
  )
  d.at(20_000, acquire('b', 'h1', { ttlMs: 1_000 }), acquire('a', 'h2', { principal: 'p', request: request(2) }))
  d.at(21_000, cancelWait('p', 's:1', 2))
  t.same(d.execute(21_000, renew('a', 5)).fields, [5, 'expired'], 'an expired grant is not released')
})

t.test('a waiter without a request token times out, is evicted and gets offers like any other', async (t) => {
  const d = held()
  t.equal(d.execute(10_001, wait('h2', 1, { request: null })).code, QUEUED)
  t.equal(d.execute(10_001, wait('h3', 1, { request: null, waitMs: 100 })).code, QUEUED)
  d.at(10_002, waiterLost(1))
  t.same(d.at(10_101, timeEntry).settled[0]!.reply.code, HELD)
  t.same(d.at(15_002, timeEntry).settled[0]!.reply.code, codeOf('OUTCOME_UNKNOWN'))
  d.at(15_003, wait('h4', 1, { request: null }))
  t.equal(d.at(15_004, release('a', 1)).settled[0]!.reply.code, OFFERED)
})

/** A held lease in a cluster that uses PRESENCE_FORMAT. */
function heldInPresence(): Driver {
  const d = new Driver()
  const configuration = { voters: ['n1@d'], outgoing: [], learners: [], addresses: { 'n1@d': 'n1:7421' } }
  d.at(10_000, { op: INTERNAL_OP.configure, configuration }, register('n1', 'first', PRESENCE_FORMAT))
  d.at(10_000, acquire('a', 'h1', { ttlMs: 10_000 }))
  return d
}

t.test('in the presence format too, a transfer to a holder that is not waiting keeps the lease', async (t) => {
  const d = heldInPresence()
  t.equal(d.execute(10_001, transfer('a', 1, 'h2')).code, codeOf('NO_SUCH_WAITER'))
  t.equal(d.execute(10_002, renew('a', 1)).code, OK)
})

t.test('connected waiters get offers before disconnected ones, which keep their positions', async (t) => {
  const d = heldInPresence()
  d.at(10_001, wait('h2', 1), wait('h3', 2), wait('h4', 3), wait('h5', 4))
  d.at(10_002, waiterLost(1), waiterLost(2))
  d.reload()
  t.equal(d.at(10_003, release('a', 1)).settled[0]!.waiter, 3)
  t.same(d.execute(10_004, wait('h2', 1)), { code: QUEUED, fields: [1] }, 'it reconnects')
  t.equal(d.at(10_005, release('a', 2)).settled[0]!.waiter, 1, 'it kept its position')
  t.equal(d.at(10_006, release('a', 3)).settled[0]!.waiter, 4)
  t.equal(d.at(10_007, release('a', 4)).settled[0]!.waiter, 2, 'a disconnected waiter gets the offer if it is the last')
})

t.test('a transfer prefers a connected waiter with that holder name', async (t) => {
  const d = heldInPresence()
  d.at(10_001, wait('h2', 1), wait('h2', 2))
  d.at(10_002, waiterLost(1))
  t.equal(d.at(10_003, transfer('a', 1, 'h2')).settled[0]!.waiter, 2)
  t.equal(d.at(10_004, transfer('a', 2, 'h2')).settled[0]!.waiter, 1)
})

t.test('before the presence format, disconnected waiters get offers in queue order', async (t) => {
  const d = held()
  d.at(10_001, wait('h2', 1), wait('h3', 2))
  d.at(10_002, waiterLost(1))
  t.equal(d.at(10_003, release('a', 1)).settled[0]!.waiter, 1)
})
