/** Leases with several holders: semaphores and read-write locks. */
import {
  type Acquire,
  type Command,
  fencingToken,
  LEASE_VIEW,
  LIMITS,
  leaseInfoOf,
  OFFERED,
  OK,
  QUEUED,
  type Revoke,
} from '@leasehold/protocol'
import { type ApplyResult, MACHINE_LIMITS, Machine } from '@leasehold/server/machine'
import t from '#tap'
import { reasonOf } from '../../support/replies.js'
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
  transfer,
  waiterLost,
} from './driver.js'

const T = 10_000
const MANY = LIMITS.slotsMax
const HELD = codeOf('LEASE_HELD')

const ask = (holder: string, slots: number, more: Partial<Acquire> = {}) => acquire('s', holder, { slots, ...more })
const wait = (holder: string, slots: number, more: Partial<Acquire> = {}) =>
  ask(holder, slots, { waitMs: 60_000, ...more })
const revokeOne = (token: number, name = 's'): Revoke => ({ ...revoke(name), token: fencingToken(token) })
const times = <V>(count: number, make: (n: number) => V): V[] => Array.from({ length: count }, (_, n) => make(n))
const codes = ({ replies }: ApplyResult) => replies.map(({ code }) => code)
const offers = ({ events }: ApplyResult) => events.filter(({ type }) => type === 'offered').map(({ holder }) => holder)
/** Each holder's name and slot, oldest first. */
const seats = (d: Driver) => d.machine.holders('s').map(({ holder, slot }) => `${holder}${slot}`)

/** Applies the commands, then empty entries for as long as the machine asks for them. */
function untilDone(d: Driver, timeMs: number, ...commands: Command[]): ApplyResult[] {
  const results = [d.at(timeMs, ...commands)]
  while (results.at(-1)!.moreDue) results.push(d.at(timeMs))
  return results
}

t.test('a semaphore grants the lowest free slot, and a full one names the holder that expires first', async (t) => {
  const d = new Driver()
  const { replies } = d.at(T, ask('a', 3), ask('a', 3, { ttlMs: 500, meta: 'm' }), ask('c', 3), ask('d', 3))
  t.same(replies[1], { code: OK, fields: [2, 500, 500, false, 'a', T, 1, 3] }, 'one holder name, two slots')
  t.same(replies[3], { code: HELD, fields: ['a', 500, 'm', false] })
  t.same(d.execute(T + 400, renew('s', 1)).fields, [1, 1_000, 1_000, false, 'a', T + 400, 0, 3])
  d.at(T + 400, release('s', 2), release('s', 1))
  d.reload()
  d.at(T + 400, ask('d', 3), ask('e', 3))
  t.same(seats(d), ['c2', 'd0', 'e1'])
  t.equal(d.machine.leaseCount, 3)
  t.same(d.machine.list({ prefix: '', after: null, limit: 9 }).leases.map(LEASE_VIEW.encode), [
    ['s', 'c', 3, 1_000, 600, 'held', 0, null, 2, 3, 3],
  ])
})

t.test('callers that disagree about slots get the smallest bound', async (t) => {
  const d = new Driver()
  t.same(codes(d.at(T, ask('a', 5), ask('b', 2), ask('c', 5), acquire('s', 'w'))), [OK, OK, HELD, HELD])
  t.same(codes(d.at(T, release('s', 2), ask('c', 5), ask('b', 2), ask('d', 3))), [OK, OK, HELD, OK])
})

t.test('an exclusive lease has the rows and replies of earlier releases, with or without slots: 1', async (t) => {
  const [plain, explicit] = [{}, { slots: 1 }].map((more) => {
    const d = new Driver()
    const first = acquire('s', 'a', { ...more, request: request(1, T) })
    const { replies } = d.at(T, first, acquire('s', 'b', { ...more, waitMs: 50 }))
    return { replies, rows: stored(d.machine), view: d.machine.lease('s') }
  })
  t.same(explicit, plain)
  t.same(
    plain!.rows.filter(([table]) => table === 'leases' || table === 'waiters'),
    [
      ['leases', 's', [1, 1, 'a', 'a', null, 1_000, T + 1_000, 0, 0]],
      ['waiters', '1', ['s', 'b', 'b', null, 1_000, 0, 0, T + 50, 'n1', -1, T + 50]],
    ],
  )
})

t.test('readers do not overtake a waiting writer, and all enter when it leaves', async (t) => {
  const d = new Driver()
  const queued = d.at(T, ask('a', 9), ask('b', 9), wait('w', 1), ask('x', 9), wait('c', 9), wait('d', 9), wait('v', 1))
  t.same(codes(queued), [OK, OK, QUEUED, HELD, QUEUED, QUEUED, QUEUED])
  t.same(offers(d.at(T, release('s', 1))), [])
  t.same(offers(d.at(T, release('s', 2))), ['w'])
  t.same(d.at(T, release('s', 3)).settled, [
    { waiter: 2, reply: { code: OFFERED, fields: [4, 1_000, 1_000, false, 0, 9] } },
    { waiter: 3, reply: { code: OFFERED, fields: [5, 1_000, 1_000, false, 1, 9] } },
  ])
  t.same(codes(d.at(T, ask('p', 9, { priority: 1 }))), [OK], 'a higher priority does overtake')
})

const acknowledge = acquire('other', 'w', { request: request(2, T, 2) })
for (const [how, timeMs, ...commands] of [
  ['is canceled', T, cancelWait('w', 's:1', 1)],
  ['is abandoned by its session', T, acknowledge],
  ['times out', T + 100],
  ['loses its connection', T, waiterLost(1)],
] as const) {
  t.test(`readers enter when the writer ahead of them ${how}`, async (t) => {
    const d = new Driver()
    d.at(T, ask('a', 9), wait('w', 1, { waitMs: 100, request: request(1, T) }), wait('b', 9), wait('c', 9))
    t.same(offers(d.at(timeMs, ...commands)), ['b', 'c'])
  })
}

t.test('a reader that reconnects ahead of a writer enters', async (t) => {
  const d = new Driver()
  const reader = wait('b', 9, { request: request(1, T) })
  d.at(T, acquire('s', 'x'), wait('a', 9), reader, wait('w', 1), waiterLost(2))
  t.same(offers(d.at(T, release('s', 1))), ['a'])
  t.same(offers(d.at(T, reader)), ['b'])
})

t.test('offers and lock-delays occupy their slots, and only grants and offers prevent vacancy', async (t) => {
  const d = new Driver()
  d.at(T, ask('a', 2, { lockDelayMs: 5_000 }), ask('b', 2, { ttlMs: 2_000 }), wait('c', 2))
  t.match(d.at(T + 1_000).events, [{ type: 'expired', holder: 'a', vacant: false }])
  t.same(offers(d.at(T + 2_000)), ['c'])
  t.same(seats(d), ['a0', 'c1'])
  t.equal(d.execute(T + 2_000, ask('d', 9)).code, HELD)
  t.match(d.at(T + 3_000).events, [{ cause: 'unclaimed', vacant: true }])
  t.same(codes(d.at(T + 3_000, acquire('s', 'w'), ask('d', 9))), [HELD, OK])
})

t.test('a transfer keeps the slot, if the recipient tolerates it and the other holders', async (t) => {
  const d = new Driver()
  d.at(T, ask('a', 3), ask('b', 3), ask('c', 3), wait('w', 1), wait('two', 2), wait('three', 3), release('s', 1))
  t.same(d.execute(T, transfer('s', 3, 'two')), {
    code: codeOf('NO_SUCH_WAITER'),
    fields: [
      'cannot transfer s to two: it waits with slots 2, and taking over slot 2 needs at least 3; release the lease instead',
      0,
    ],
  })
  t.same(codes(d.at(T, transfer('s', 2, 'w'), transfer('s', 3, 'three'))), [codeOf('NO_SUCH_WAITER'), OK])
  t.same(seats(d), ['b1', 'three2'])
})

t.test('a retry gets the same slot, and a mismatch if its slots differ', async (t) => {
  const d = new Driver()
  const second = ask('b', 3, { request: request(1, T) })
  d.at(T, ask('a', 3), second, release('s', 1), acquire('exclusive', 'c'))
  d.reload()
  t.same(d.execute(T, second).fields, [2, 1_000, 1_000, true, 'b', T, 1, 3])
  t.equal(d.execute(T, { ...second, slots: 4 }).code, codeOf('IDEMPOTENCY_MISMATCH'))
})

t.test('a token without a tombstone is superseded only if it is older than every holder', async (t) => {
  const d = new Driver({ tombstoneKeptMs: 10 })
  d.at(T, ...times(4, () => ask('a', 9)), release('s', 1), release('s', 3))
  t.same(d.at(T + 100, renew('s', 1), renew('s', 3)).replies.map(reasonOf), ['superseded', 'unknown'])
})

t.test('a revoke with a token ends only that grant, and only under its own name', async (t) => {
  const d = new Driver()
  d.at(T, ask('a', 3), ask('b', 3), acquire('other', 'c'))
  const once = { ...revokeOne(2), request: request(1, T) }
  const { replies, revoked } = d.at(T, revokeOne(3), once, once, revokeOne(2), { ...once, token: fencingToken(1) })
  t.same(
    replies.map(({ fields }) => fields),
    [
      ['nobody holds s with token 3', 0],
      [2, false],
      [2, true],
      ['nobody holds s with token 2', 0],
      ['this request token was already used with different parameters', 0],
    ],
  )
  t.same(revoked, [{ principal: 'b', name: 's', token: 2, reason: 'revoked' }])
  t.same(seats(d), ['a0'])
})

t.test('a revoke of all holders takes effect at once, although later entries end most of them', async (t) => {
  const d = new Driver({ backlogPerEntryMax: 1 })
  d.at(T, ...times(12, (n) => ask('h', 12, { lockDelayMs: n === 8 ? 500 : 0 })), wait('next', 12))
  t.same(d.execute(T, revoke('s')).fields, [1, false])
  d.reload()
  t.same(
    d.machine.holders('s').map(({ token, remainingMs, state }) => [token, remainingMs, state]),
    [
      [9, 500, 'delayed'],
      [13, 1_000, 'offered'],
    ],
  )
  t.same(d.execute(T + 100, renew('s', 12)), { code: codeOf('LEASE_LOST'), fields: [12, 'revoked'] })
  t.same(d.execute(T + 100, revoke('s')).fields, [13, false], 'a second revoke skips those that the first covers')
  t.same(d.execute(T + 100, release('s', 11)).fields, [11, 'revoked'])
  untilDone(d, T + 100)
  t.equal(d.machine.leaseCount, 0)
  t.same(seats(d), ['h8'])
})

t.test('10,000 readers are admitted and revoked in bounded steps, and none is lost', async (t) => {
  const d = new Driver()
  const eventsMax = MACHINE_LIMITS.backlogPerEntryMax + 3
  d.at(T, acquire('s', 'w'))
  d.at(T, ...times(MANY, (n) => wait(`r${n}`, MANY)))
  const admissions = [d.at(T, release('s', 1))]
  d.reload()
  admissions.push(...untilDone(d, T))
  t.equal(admissions.flatMap(offers).join(), times(MANY, (n) => `r${n}`).join(), 'in order of arrival')
  t.ok(d.machine.holders('s').every(({ slot }, at) => slot === at))
  const { holders, holderCount } = leaseInfoOf(d.machine.lease('s')!)
  t.same([holders.length, holderCount], [LIMITS.holdersPerReadMax, MANY])
  t.equal(d.execute(T, ask('late', MANY)).code, HELD)
  const revocations = untilDone(d, T, revoke('s'))
  t.equal(new Set(revocations.flatMap(({ revoked }) => revoked.map(({ token }) => token))).size, MANY)
  t.equal(revocations.flatMap(({ events }) => events).filter(({ vacant }) => vacant).length, 1)
  t.ok([...admissions, ...revocations].every(({ events }) => events.length <= eventsMax))
  t.same([d.machine.lease('s'), d.machine.hasTimers], [null, false])
})

t.test('new waiters cannot outpace admission', async (t) => {
  const d = new Driver({ backlogPerEntryMax: 1 })
  d.at(T, acquire('s', 'w'), ...times(8, () => wait('r', MANY)))
  d.at(T, release('s', 1))
  for (let entry = 0; entry < 5; entry++) d.at(T, ...times(10, () => wait('r', MANY)))
  t.equal(d.machine.waiterCount, 0)
})

t.test('a waiter whose deadline passes in the backlog times out', async (t) => {
  const d = new Driver({ backlogPerEntryMax: 1, sweepPerEntryMax: 1 })
  d.at(T, acquire('s', 'w'), ...times(5, () => wait('r', 9, { waitMs: 100 })))
  d.at(T, release('s', 1))
  t.same(
    d.at(T + 100).settled.map(({ reply }) => reply.code),
    [HELD, HELD],
  )
})

t.test('a command processes the expired holders of its lease, within the steps of its entry', async (t) => {
  const d = new Driver({ backlogPerEntryMax: 1, sweepPerEntryMax: 1 })
  d.at(T, ...times(7, () => ask('r', 9)))
  t.same(d.execute(T + 1_000, acquire('s', 'w')), { code: HELD, fields: ['r', 0, null, false] })
  t.equal(d.machine.lease('s'), null, 'reads never show an expired holder')
  t.equal(d.execute(T + 1_000, acquire('s', 'w')).code, OK)
})

t.test('an exclusive row that a lossy recovery left among shared rows admits nobody', async (t) => {
  const d = new Driver()
  d.machine = new Machine()
  const leases = d.machine.tables.find(({ name }) => name === 'leases')!
  leases.load('s', [1, 7, 'w', 'w', null, 1_000, T + 1_000, 0, 0], 1)
  leases.load('s 1', [1, 5, 'r', 'r', null, 1_000, T + 1_000, 0, 0, 9], 1)
  t.same(seats(d), ['r1', 'w0'])
  t.same(codes(d.at(T, ask('a', 9), release('s', 5), ask('a', 9), release('s', 7))), [HELD, OK, HELD, OK])
  t.equal(d.machine.lease('s'), null)
})
