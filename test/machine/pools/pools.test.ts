/** Pool commands: worker leases, settle windows, freezing after a mass loss, and isolated shards. */
import { LIMITS, OK, OP, type PoolCommand } from '@leasehold/protocol'
import t from 'tap'
import { cancelWait, codeOf, request } from '../driver.js'
import { assign, checkIn, free, join, leave, POOL, PoolWorld, setPool, TTL_MS } from './fixture.js'

const AT_ONCE = { settleMs: 0 }

t.test('a pool is created, read, changed conditionally on its version, and deleted with its contents', async (t) => {
  const w = new PoolWorld()
  const { version, epoch } = w.view
  t.same(w.do(setPool()).fields, [version, false], 'an identical spec changes nothing')
  t.equal(w.do(setPool({ shardSize: 5 }, { ifVersion: version + 1 })).code, codeOf('VERSION_CHANGED'))
  t.equal(w.do(setPool({ shardSize: 5 }, { ifVersion: version })).code, OK)
  t.ok(w.view.version > version)
  t.equal(w.view.epoch, epoch)
  w.join('w1')
  t.equal(w.do({ op: OP.poolDelete, principal: 'p', name: POOL, request: null }).code, OK)
  t.equal(w.machine.pool(POOL), null)
  t.equal(w.do(join('w1')).code, codeOf('POOL_NOT_FOUND'))
  const token = w.alive.get('w1')!
  t.same(w.do(checkIn('w1', token)).fields, [token, 'deleted'])
  w.do(setPool())
  t.same(w.do(checkIn('w1', token)).fields, [token, 'deleted'], 'the recreated pool never had this worker')
  t.ok(w.view.epoch > epoch, 'the recreated pool has a new epoch')
  t.same([w.view.up, w.view.waiting], [0, 0])
})

t.test('retried pool requests get their original outcome', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, class: 'isolated' })
  const again = (command: PoolCommand) => [w.do(command), w.do(command)] as const
  const [set, setAgain] = again(setPool({ ...AT_ONCE, class: 'isolated', forgetMs: 61_000 }, { request: request(1) }))
  t.same(setAgain.fields, [set.fields[0], true])
  for (let i = 0; i < 6; i++) w.join(`w${i}`)
  const [given, givenAgain] = again({ ...assign('t'), request: request(2) } as PoolCommand)
  t.same(givenAgain, given)
  const [freed, freedAgain] = again({ ...free('t'), request: request(3) } as PoolCommand)
  t.same([freed.fields, freedAgain.fields], [[true], [true]])
  t.same(again({ ...free('t'), request: request(4) } as PoolCommand)[1].fields, [false])
  t.match(w.do({ ...assign('t'), request: request(2) } as PoolCommand), { code: codeOf('STALE') }, 'it was freed since')
  const [joined] = again(join('late', { request: request(5) }))
  w.crash('late')
  w.pass(TTL_MS + 3_000)
  t.match(w.do(join('late', { request: request(5) })).fields, [joined.fields[0], 'expired'])
  const drop = (key: number): PoolCommand => ({ op: OP.poolDelete, principal: 'p', name: POOL, request: request(key) })
  w.do(assign('u'))
  t.match(w.do({ ...drop(6), ifVersion: 1 } as PoolCommand), { code: codeOf('VERSION_CHANGED') })
  t.same(
    again(drop(7)).map(({ fields }) => fields[1]),
    [false, true],
  )
  t.match(
    again(drop(8)).map(({ code }) => code),
    [codeOf('POOL_NOT_FOUND'), codeOf('POOL_NOT_FOUND')],
  )
  t.match(w.do({ ...drop(1) }), { code: codeOf('IDEMPOTENCY_MISMATCH') })
  for (const command of [assign('t'), free('t'), join('w1'), leave('w1', 0)]) {
    t.equal(w.do(command).code, codeOf('POOL_NOT_FOUND'))
  }
  t.same([w.machine.pool(POOL), w.machine.poolMap(POOL), w.machine.shard(POOL, 'u')], [null, null, null])
})

t.test('pools are listed by name, and the numbers of pools and shards are limited', async (t) => {
  const w = new PoolWorld({}, { poolsMax: 3, assignmentsMax: 1 })
  for (const name of ['b/1', 'b/2']) t.equal(w.do(setPool({ class: 'isolated', settleMs: 0 }, { name })).code, OK)
  t.match(w.do(setPool({}, { name: 'c' })), { code: codeOf('LIMIT_REACHED'), fields: [/pool: .* maximum of 3$/] })
  const names = (prefix: string, after: string | null, limit: number) => {
    const { pools, next } = w.machine.listPools({ prefix, after, limit })
    return [...pools.map(({ name }) => name), next]
  }
  t.same(names('', null, 2), ['b/1', 'b/2', 'b/2'])
  t.same(names('', 'b/2', 2), ['ingest', null])
  t.same(names('b/', 'b/1', 2), ['b/2', null])
  t.match(w.do(assign('t')), { code: codeOf('POOL_CONFLICT'), fields: [/stateless class/] })
  for (let i = 0; i < 5; i++) w.do(join(`w${i}`, { name: 'b/1' }))
  t.match(w.do(setPool({}, { name: 'b/1' })), { code: codeOf('POOL_CONFLICT'), fields: [/its class cannot change/] })
  t.equal(w.do({ ...assign('t'), name: 'b/1' } as PoolCommand).code, OK)
  t.match(w.do({ ...assign('u'), name: 'b/1' } as PoolCommand), {
    code: codeOf('LIMIT_REACHED'),
    fields: [/shard: .* maximum of 1$/],
  })
})

t.test(
  'a worker id is a lease: a second process is rejected, a retry is replayed, and check-ins extend it',
  async (t) => {
    const w = new PoolWorld(AT_ONCE)
    const first = w.do(join('w1', { request: request(1) }))
    t.match(first.fields, [Number, TTL_MS, TTL_MS, false, 'w1'])
    t.same(w.do(join('w1', { request: request(1) })).fields.slice(0, 4), [first.fields[0], TTL_MS, TTL_MS, true])
    t.match(w.do(join('w1', { principal: 'other' })), { code: codeOf('LEASE_HELD'), fields: ['p', TTL_MS] })
    const token = first.fields[0] as number
    w.nowMs += TTL_MS - 1
    t.same(w.do(checkIn('w1', token)).code, OK)
    w.nowMs += TTL_MS - 1
    t.equal(w.stateOf('w1'), 'up')
    w.nowMs += 2
    t.match(w.do(checkIn('w1', token)), { code: codeOf('LEASE_LOST'), fields: [token, 'expired'] })
    t.equal(w.stateOf('w1'), 'down')
    const second = w.do(join('w1', { principal: 'other' })).fields[0] as number
    t.ok(second > token)
    t.match(w.do(checkIn('w1', token)).fields, [token, 'superseded'])
    t.match(w.do(leave('w1', token)).fields, [token, 'superseded'])
    t.match(w.do(checkIn('w2', 7)).fields, [7, 'unknown'])
  },
)

t.test(
  'workers that join in one settle window enter together; format 3 admitted a tenth of the map at a time',
  async (t) => {
    for (const [format, steps] of [
      [3, [100, 110, 121, 125]],
      [4, [100, 125]],
    ] as const) {
      const w = new PoolWorld({ workersMax: 200 }, {}, format)
      for (let i = 0; i < 100; i++) w.join(`w${i}`)
      t.same([w.view.waiting, w.map.workers.length], [100, 0])
      w.pass(5_000)
      t.same([w.view.up, w.view.waiting], [100, 0])
      const { version } = w.view
      for (let i = 0; i < 25; i++) w.join(`x${i}`)
      const sizes: number[] = []
      w.pass(20_000, () => sizes.push(w.view.up))
      t.same([...new Set(sizes)], steps)
      t.ok(w.view.version > version)
      const settled = w.view.version
      w.pass(60_000)
      t.equal(w.view.version, settled, 'the version is stable while nothing changes')
    }
  },
)

t.test(
  'the first workers enter together, soon after the last join or at the latest when the window ends',
  async (t) => {
    const w = new PoolWorld()
    const sizes = new Set<number>()
    const look = () => sizes.add(w.view.up)
    for (let i = 0; i < 4; i++) {
      w.join(`w${i}`)
      w.pass(1_000, look)
    }
    w.pass(1_000, look)
    t.same([...sizes], [0, 4], 'two seconds after the last one')

    const slow = new PoolWorld()
    for (let i = 0; i < 5; i++) {
      slow.join(`w${i}`)
      slow.pass(1_000)
    }
    t.equal(slow.view.up, 5, 'further joins do not extend the window')
  },
)

t.test(
  'a crashed worker stays in its shards as down until it is replaced; one that leaves is replaced at once',
  async (t) => {
    const w = new PoolWorld({ ...AT_ONCE, forgetMs: 30_000 })
    for (let i = 0; i < 20; i++) w.join(`w${i}`)
    const [first, second] = w.shard('tenant') as [string, string]
    w.crash(first)
    w.pass(TTL_MS + 5_000)
    t.equal(w.stateOf(first), 'down')
    t.ok(w.shard('tenant').includes(first))
    w.pass(30_000)
    t.equal(w.stateOf(first), 'forgotten')
    t.notOk(w.shard('tenant').includes(first))
    w.leave(second)
    t.notOk(w.shard('tenant').includes(second))
    t.equal(w.shard('tenant').length, 4)
    w.join(first)
    t.ok(w.shard('tenant').includes(first), 'it returns to its old shards')
    t.equal(w.stateOf(second), undefined, 'a worker that left has no tombstone')
  },
)

t.test('if many workers are down, none is forgotten until replacements join', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, forgetMs: 10_000 })
  for (let i = 0; i < 30; i++) w.join(`w${i}`, `z${i % 3}`)
  for (let i = 0; i < 30; i += 3) w.crash(`w${i}`)
  w.pass(600_000)
  t.match(w.view, { up: 20, down: 10, forgotten: 0, frozen: true })
  for (let i = 0; i < 10; i++) w.join(`x${i}`, 'z0')
  w.pass(1_000)
  t.match(w.view, { up: 30, down: 0, frozen: false }, 'ten new workers replaced ten lost ones')
})

t.test('the map never becomes empty, even if all workers crash or leave', async (t) => {
  for (const end of ['crash', 'leave'] as const) {
    const w = new PoolWorld({ ...AT_ONCE, forgetMs: 0 })
    for (let i = 0; i < 3; i++) w.join(`w${i}`)
    const tokens = new Map(w.alive)
    for (let i = 0; i < 3; i++) w[end](`w${i}`)
    w.pass(2 * LIMITS.forgottenKeptMs)
    t.ok(w.shard('tenant').length > 0, end)
    const last = w.shard('tenant')[0]!
    t.match(w.do(checkIn(last, tokens.get(last)!)).fields[1], end === 'leave' ? 'released' : 'expired')
  }
})

t.test('a join or a spec change that would overflow the map is rejected', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, workersMax: 4, workerBytesMax: 3 })
  for (let i = 0; i < 4; i++) w.join(`w${i}`)
  t.match(w.do(join('w4')), { code: codeOf('LIMIT_REACHED'), fields: [/4 workers, as many as its workersMax/] })
  t.match(w.do(join('long')), { code: codeOf('INVALID_ARGUMENT'), fields: [/at most 3 bytes in ingest, not 4/] })
  t.match(w.do(setPool({ workersMax: 3, shardSize: 3 })), { code: codeOf('POOL_CONFLICT'), fields: [/has 4 workers/] })
  t.match(w.do(setPool({ workersMax: 9, workerBytesMax: 1 })), { code: codeOf('POOL_CONFLICT'), fields: [/longer/] })
  w.crash('w0')
  w.pass(TTL_MS + 5_000)
  t.equal(w.do(join('w0')).code, OK, 'a returning worker keeps its slot')
  const zones = new PoolWorld(AT_ONCE)
  for (let i = 0; i < LIMITS.zonesPerPoolMax; i++) zones.join(`w${i}`, `z${i}`)
  t.match(zones.do(join('more', { zone: 'more' })), { code: codeOf('LIMIT_REACHED'), fields: [/32 zones/] })
})

t.test('no two tenants of an isolated pool share more than overlapMax workers', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, class: 'isolated', overlapMax: 2, shardSize: 4 })
  for (let i = 0; i < 20; i++) w.join(`w${i}`)
  const shards = new Map<string, readonly string[]>()
  let full = 0
  for (let i = 0; i < 400 && full < 5; i++) {
    const { code, fields } = w.do(assign(`t${i}`))
    if (code === OK) shards.set(`t${i}`, fields[0] as string[])
    else {
      t.equal(code, codeOf('POOL_FULL'))
      full++
    }
  }
  t.ok(shards.size >= 200, `${shards.size} tenants`)
  const all = [...shards.values()]
  const most = Math.max(
    ...all.flatMap((one, i) => all.slice(i + 1).map((b) => b.filter((id) => one.includes(id)).length)),
  )
  t.equal(most, 2)
  t.ok(all.every((one) => new Set(one).size === 4))
  t.match(w.do(setPool({ class: 'isolated', overlapMax: 2, shardSize: 5 })), { code: codeOf('POOL_CONFLICT') })
  t.same(w.do(assign('t0')).fields[0], shards.get('t0'), 'a tenant keeps its existing shard')
  t.same([w.do(free('t0')).fields, w.do(free('t0')).fields], [[true], [false]])
  const others = all.slice(1)
  for (const again of [false, true]) {
    if (again) {
      t.match(w.do(assign('none')), { code: codeOf('POOL_FULL') })
      w.do(free('late'))
      w.reload()
    }
    const late = w.do(assign('late'))
    t.equal(late.code, OK, 'a freed shard can be assigned again, also after a reload')
    const shared = others.map((one) => one.filter((id) => (late.fields[0] as string[]).includes(id)).length)
    t.ok(Math.max(...shared) <= 2)
  }
})

t.test('a new worker takes over a vacant place, which completes its shards without a search', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, class: 'isolated', overlapMax: 1, forgetMs: 10_000 })
  for (let i = 0; i < 12; i++) w.join(`w${i}`)
  const before = w.do(assign('tenant')).fields[0] as string[]
  w.crash(before[1]!)
  w.pass(30_000)
  t.match(w.machine.shard(POOL, 'tenant'), [before.with(1, ''), Number, ['vacant']])
  w.join('new')
  t.match(w.machine.shard(POOL, 'tenant'), [before.with(1, 'new'), Number, []])
})

t.test('the search for a shard stops at its step limit', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, class: 'isolated', overlapMax: 1 }, { searchStepsMax: 3 })
  for (let i = 0; i < 20; i++) w.join(`w${i}`)
  const codes = Array.from({ length: 60 }, (_, i) => w.do(assign(`t${i}`)).code)
  t.same([...new Set(codes)], [OK, codeOf('POOL_FULL')])
})

t.test('a request that was canceled before it arrived is not executed', async (t) => {
  const w = new PoolWorld({ ...AT_ONCE, class: 'isolated' })
  const commands = [setPool({}, { name: 'new' }), join('w1'), assign('t')]
  for (const [i, command] of commands.entries()) {
    w.ask(w.nowMs, cancelWait('p', 's:1', i + 1))
    t.match(w.do({ ...command, request: request(i + 1) } as PoolCommand), { code: codeOf('STALE') })
  }
  t.equal(w.machine.pool('new'), null)
  t.match(w.do(setPool({}, { name: 'new', ifVersion: 3 })), { fields: [/there is no pool new, .* expected version 3/] })
  t.match(w.do(setPool({ settleMs: 1 }, { ifVersion: 0 })), { fields: [/ingest has version \d+, .* not to exist/] })
})

t.test(
  'a worker that leaves or expires while waiting is removed, and a returning one waits for the settle window',
  async (t) => {
    const w = new PoolWorld({ settleMs: 60_000, forgetMs: 0 })
    w.join('early')
    w.leave('early')
    w.join('lost')
    w.crash('lost')
    w.pass(TTL_MS + 1_000)
    t.same([w.view.waiting, w.map.workers], [0, []])
    for (let i = 0; i < 10; i++) w.join(`w${i}`)
    w.pass(20_000)
    const token = w.alive.get('w1')!
    w.leave('w1')
    t.match(w.do(checkIn('w1', token)).fields, [token, 'unknown'])
    t.equal(w.do(leave('w1', token)).code, OK, 'the same request again')
    w.join('w1')
    t.equal(w.stateOf('w1'), undefined, 'until the window ends')
    w.pass(60_000)
    t.equal(w.stateOf('w1'), 'up')
    w.crash('w1')
    w.pass(TTL_MS + 1_000)
    w.join('w1')
    t.equal(w.stateOf('w1'), 'forgotten', 'until the window ends')
    w.crash('w1')
    w.pass(TTL_MS + 1_000)
    t.equal(w.stateOf('w1'), 'forgotten', 'it crashed before the window ended')
    w.join('w1')
    w.leave('w1')
    t.equal(w.stateOf('w1'), undefined, 'leaving removes its tombstone')
    const later = w.alive.get('w2')! + 500
    t.match(w.do(checkIn('w2', later)).fields, [later, 'unknown'])
  },
)

t.test('a weight changes with the next window, but a second change waits for the lookback period', async (t) => {
  const w = new PoolWorld({ settleMs: 1_000, lookbackMs: 60_000, forgetMs: 3_600_000 })
  for (let i = 0; i < 4; i++) w.join(`w${i}`)
  w.pass(100_000)
  const weigh = (weight: number) => {
    w.leave('w1')
    w.join('w1', 'a', weight)
  }
  const weights = () => w.map.workers.filter(({ id }) => id === 'w1').map((one) => [one.weightBefore, one.weight])
  w.crash('w1')
  w.pass(TTL_MS + 2_000)
  w.join('w1', 'a', 5)
  t.same(weights(), [[0, 1]])
  w.pass(2_000)
  t.same(weights(), [[1, 5]])
  w.crash('w1')
  w.pass(TTL_MS + 2_000)
  w.join('w1', 'a', 7)
  w.pass(20_000)
  t.same(weights(), [[1, 5]])
  w.pass(60_000)
  t.same(weights(), [[5, 7]])
  weigh(9)
  w.pass(2_000)
  t.same(weights(), [[0, 9]], 'a worker that left has no earlier weight')
})

t.test('a stored pool row with an unknown shape is rejected', async (t) => {
  const { tables } = new PoolWorld().machine
  const pools = tables.find(({ name }) => name === 'pools')!
  t.throws(() => pools.load('p', [1, 1, 0, 0, 4], 1), /stored pool spec has 1 fields/)
})
