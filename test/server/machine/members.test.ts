import {
  type Command,
  clusterMs,
  FAILURE,
  FORMATS,
  INTERNAL_OP,
  incarnation,
  logIndex,
  OK,
  OP,
  term,
  wallMs,
} from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import t from '#tap'
import { FakeDisk } from './disk.js'
import { acquire, codeOf, Driver, register, release, reloaded, request, stored, timeEntry } from './driver.js'

const LEASE = acquire('a', 'h')
const peer = (member: string, directory = 'd') => `${member}@${directory}`

/** A configuration of these voters and learners. */
const configure = (voters: string[], learners: string[] = [], outgoing: string[] = []) => ({
  op: INTERNAL_OP.configure,
  configuration: {
    voters,
    outgoing,
    learners,
    addresses: Object.fromEntries([...voters, ...learners, ...outgoing].map((one) => [one, `${one}:7421`])),
  },
})

/** A driver in which n1 is registered as incarnation 1. */
function registered(): Driver {
  const d = new Driver()
  t.same(d.execute(10_000, register('n1', 'first')), { code: OK, fields: [1] })
  d.incarnation = 1
  return d
}

t.test('a resent batch is executed once', async (t) => {
  const d = registered()
  d.batch = 1
  t.match(d.at(10_001, LEASE), { executed: true, replies: [{ code: OK }] })
  const again = d.at(10_002, LEASE, release('a', 1))
  t.match(again, { executed: false, replies: [], events: [] })
  t.equal(d.machine.lease('a')?.token, 1, 'the lease is still there')
  t.equal(d.machine.timeMs, 10_002, 'time still advanced')
  d.batch = 2
  t.ok(d.at(10_003, release('a', 1)).executed)
})

t.test('a batch that arrives after a later one is not executed, and gaps are allowed', async (t) => {
  const d = registered()
  d.batch = 4
  t.ok(d.at(10_001, LEASE).executed)
  for (const batch of [1, 3, 4]) {
    d.batch = batch
    t.notOk(d.at(10_002, release('a', 1)).executed, `batch ${batch}`)
  }
  d.batch = 5
  t.ok(d.at(10_003, timeEntry).executed)
})

t.test('a batch from an old or unknown incarnation is not executed', async (t) => {
  const d = registered()
  t.same(d.execute(10_001, register('n1', 'second')).fields, [2])
  d.batch = 9
  for (const run of [0, 1, 3]) {
    d.incarnation = run
    t.notOk(d.at(10_002, LEASE).executed, `run ${run}`)
  }
  d.incarnation = 2
  d.member = 'n2'
  t.notOk(d.at(10_002, LEASE).executed, "another member's incarnation")
  d.member = 'n1'
  d.batch = 1
  t.ok(d.at(10_003, LEASE).executed, 'a new incarnation numbers its batches from 1')
})

t.test('an entry whose batch is not executed still sweeps', async (t) => {
  const d = registered()
  d.batch = 1
  d.at(10_001, LEASE)
  const { executed, events } = d.at(20_000, LEASE)
  t.notOk(executed)
  t.match(events, [{ type: 'expired', name: 'a' }])
})

t.test('an unnumbered batch is always executed', async (t) => {
  const d = registered()
  for (const run of [0, 1, 77]) {
    d.incarnation = run
    d.batch = 0
    t.ok(d.at(10_001, timeEntry).executed)
  }
})

t.test('a repeated registration returns the same incarnation and keeps its waiters', async (t) => {
  const d = registered()
  d.batch = 1
  d.at(10_001, LEASE, acquire('a', 'h2', { waitMs: 60_000, ttlMs: 60_000, request: request(1, 10_000) }))
  t.notOk(d.at(10_002, register('n1', 'first')).executed, 'the batch number is a duplicate')
  d.batch = 0
  t.same(d.execute(10_002, register('n1', 'first')), { code: OK, fields: [1] })
  d.at(10_900, acquire('z', 'z'))
  d.batch = 1
  t.notOk(d.at(10_900, timeEntry).executed, 'its last batch is still known')
  d.batch = 0
  t.equal(d.at(11_100, timeEntry).settled.length, 1, 'the waiter gets an offer')
})

t.test("each member's latest incarnation survives a reload", async (t) => {
  const d = registered()
  d.at(10_001, register('n3'), register('n2', 'x'), register('n1', 'second'))
  d.incarnation = 4
  d.batch = 7
  d.at(10_002, timeEntry)
  const wanted = [
    { id: 'n1', incarnation: 4, nonce: 'second', batch: 7, url: 'http://n1:7420', peerUrl: 'n1:7421' },
    { id: 'n2', incarnation: 3, nonce: 'x', batch: 0 },
    { id: 'n3', incarnation: 2 },
  ]
  t.match(d.machine.members, wanted)
  const before = stored(d.machine)
  d.reload()
  t.same(stored(d.machine), before)
  t.match(d.machine.members, wanted)
  t.notOk(d.at(10_003, timeEntry).executed, 'a batch that was applied before the reload')
})

t.test('the last batch number survives a reload, even if nothing else in the row changed', async (t) => {
  const d = registered()
  const disk = new FakeDisk()
  for (const batch of [1, 2]) {
    d.batch = batch
    t.ok(d.at(10_000 + batch, timeEntry).executed)
    disk.checkpoint(d.machine)
    d.machine = disk.load({})
    t.notOk(d.at(10_000 + batch, timeEntry).executed, `batch ${batch} is not executed again`)
  }
})

t.test('at the member limit, new members are rejected and known ones can still register', async (t) => {
  const d = new Driver({ membersMax: 2 })
  t.same([d.execute(10_000, register('n1')).fields, d.execute(10_000, register('n2')).fields], [[1], [2]])
  t.equal(d.execute(10_001, register('n3')).code, codeOf('LIMIT_REACHED'))
  t.same(d.execute(10_002, register('n2')).fields, [3])
})

t.test('the configuration starts as null, follows the last change, and survives a reload', async (t) => {
  const d = new Driver()
  t.equal(d.machine.configuration, null)
  const first = configure([peer('n1'), peer('n2'), peer('n3')])
  t.same(d.execute(10_000, first), { code: OK, fields: [] })
  t.same(d.machine.configuration, first.configuration)
  const second = configure([peer('n1'), peer('n2')], [peer('n3', 'e')], [peer('n1'), peer('n2'), peer('n3')])
  d.at(10_001, second)
  d.reload()
  t.same(d.machine.configuration, second.configuration)
})

t.test('an invalid configuration changes nothing', async (t) => {
  const d = new Driver()
  d.at(10_000, configure([peer('n1')]))
  const before = d.machine.configuration
  const { code, fields } = d.execute(10_001, configure([]))
  t.same([code, FAILURE.decode(fields).detail], [codeOf('INVALID_ARGUMENT'), 'voters must not be empty'])
  t.same(d.machine.configuration, before)
})

t.test(
  'a member removed from the configuration is dropped with its waiters; one that changes its role is kept',
  async (t) => {
    const d = registered()
    d.at(10_000, register('n2'), register('n3'), acquire('a', 'h', { ttlMs: 60_000 }))
    d.member = 'n2'
    d.incarnation = 2
    d.batch = 1
    d.at(10_001, acquire('a', 'w', { waitMs: 60_000 }))
    d.batch = 2
    d.incarnation = 2
    d.at(10_002, configure([peer('n1'), peer('n3')], [], [peer('n1'), peer('n2'), peer('n3')]))
    t.equal(d.machine.members.length, 3, 'an outgoing voter is kept')
    d.batch = 3
    d.at(10_003, configure([peer('n1')], [peer('n3', 'e')]))
    t.same(
      d.machine.members.map(({ id }) => id),
      ['n1', 'n3'],
    )
    d.batch = 4
    t.notOk(d.at(10_004, timeEntry).executed)
    d.batch = 0
    t.equal(d.at(15_100, timeEntry).settled.length, 1, 'its waiter is evicted')
    t.same(d.execute(15_200, register('n2')).fields, [4], 'it can return as a new incarnation')
  },
)

const three = () => configure([peer('n1'), peer('n2'), peer('n3')])
const supports = (member: string, formatMax: number) => register(member, undefined, formatMax)

/** A machine that supports format 3, with three members of which n1 and n2 have registered with format 3. */
function twoOfThree(): Driver {
  const d = new Driver()
  d.machine = new Machine({}, 3)
  d.at(10_000, three())
  d.at(10_001, supports('n1', 3), supports('n2', 3))
  return d
}

t.test('a format becomes active at the entry in which the last member registers support for it', async (t) => {
  const d = twoOfThree()
  t.equal(d.machine.format, 1, 'n3 has not registered')
  d.at(10_002, supports('n3', 1))
  t.equal(d.machine.format, 1)
  d.at(10_003, supports('n3', 2))
  t.equal(d.machine.format, 2, 'the newest that all support')
  d.at(10_004, supports('n3', 3))
  t.equal(d.machine.format, 3)
})

t.test('the active format never decreases', async (t) => {
  const d = twoOfThree()
  d.at(10_002, supports('n3', 3))
  d.at(10_003, supports('n1', 1), three())
  t.equal(d.machine.format, 3)
})

t.test('a downgraded member blocks a format from becoming active', async (t) => {
  const d = twoOfThree()
  d.at(10_002, supports('n1', 1))
  d.at(10_003, supports('n3', 3))
  t.equal(d.machine.format, 1)
  d.at(10_004, supports('n1', 2))
  t.equal(d.machine.format, 2)
})

t.test('learners and outgoing voters block a new format, but removed members do not', async (t) => {
  const d = twoOfThree()
  d.at(10_002, supports('n3', 1))
  const voters = [peer('n1'), peer('n2')]
  d.at(10_003, configure(voters, [], [...voters, peer('n3')]))
  t.equal(d.machine.format, 1)
  d.at(10_004, configure(voters, [peer('n3')]))
  t.equal(d.machine.format, 1)
  d.at(10_005, configure(voters))
  t.equal(d.machine.format, 3)
})

t.test('a machine throws when an unsupported format becomes active or is loaded', async (t) => {
  const d = twoOfThree()
  const newer = FORMATS.max + 1
  d.at(10_002, supports('n1', newer), supports('n2', newer))
  const message = (max: number) =>
    new RegExp(`the cluster uses format ${newer}, and this version .* knows formats up to ${max}`)
  t.throws(() => d.at(10_003, supports('n3', newer)), message(3))
  const next = new Driver()
  next.machine = new Machine({}, newer)
  next.at(10_000, configure([peer('n1')]), supports('n1', newer))
  t.throws(() => reloaded(next.machine), message(FORMATS.max))
})

t.test('the first format adds no fields to rows, and later formats survive a reload', async (t) => {
  const d = new Driver()
  d.at(10_000, configure([peer('n1')]), supports('n1', 1))
  const rows = new Map(stored(d.machine).map(([table, , fields]) => [table, fields.length]))
  t.same([rows.get('meta'), rows.get('members')], [11, 5])
  const next = twoOfThree()
  next.at(10_002, supports('n3', 2))
  const again = reloaded(next.machine, {}, 3)
  t.equal(again.format, 2)
  t.same(
    again.members.map(({ formatMax }) => formatMax),
    [3, 3, 2],
  )
})

t.test(
  'the record of backups starts with format 4, keeps the newest time, and never stays in the future',
  async (t) => {
    let machine = new Machine()
    let index = 0
    const applyAt = (nowMs: number, ...commands: Command[]) => {
      const stamp = { timeMs: clusterMs(0), wallMs: wallMs(nowMs), member: 'n1', incarnation: incarnation(0), batch: 0 }
      machine.apply({ term: term(1), index: logIndex(++index), ...stamp, commands })
      machine = reloaded(machine)
      return machine.backup
    }
    const record = (takenAtMs: number): Command => ({ op: OP.backupRecord, principal: 'p', takenAtMs })
    t.equal(applyAt(100, configure([peer('n1')]), register('n1', 'a', 3)), null)
    t.same(applyAt(200, register('n1', 'b', 4)), { sinceMs: 200, takenAtMs: null })
    t.same(applyAt(300, register('n1', 'c', 4)), { sinceMs: 200, takenAtMs: null }, 'a restart does not reset it')
    t.match(applyAt(400, record(350)), { takenAtMs: 350 })
    t.match(applyAt(500, record(340)), { takenAtMs: 350 }, 'a slower, older backup')
    t.match(applyAt(600, record(9_000)), { takenAtMs: 600 }, "the member's clock is ahead")
    t.match(applyAt(450, record(440)), { takenAtMs: 440 }, "the leader's clock was set back")
    t.same(applyAt(700, record(0)), { sinceMs: 700, takenAtMs: null }, 'a restore')
  },
)

t.test('the extension of offers is stored until it ends', async (t) => {
  const d = new Driver()
  d.at(10_000, configure([peer('n1')]), register('n1', 'first', FORMATS.max))
  for (const byMs of [4_000, 0]) {
    d.execute(10_000, { op: INTERNAL_OP.extendOffers, byMs })
    t.equal(reloaded(d.machine).offerExtensionMs, byMs)
  }
})
