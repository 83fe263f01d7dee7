/** Which lost workers a pool replaces, and which tombstones it keeps. sweeps.long.ts covers more pool sizes. */
import { lookbackOf, OK, OP, WORKER } from '@leasehold/protocol'
import t from '#tap'
import { detailOf, tokenOf } from '../../../support/replies.js'
import { codeOf, reloaded, request, stored } from '../driver.js'
import type { PoolCommand } from '../model/pools.js'
import { assign, checkIn, free, join, leave, POOL, PoolFixture, setPool, TTL_MS } from './fixture.js'
import { ENDS, Fleet, MINUTE_MS, poison, type Shape, shapes, sweepContainment, sweepReplacement } from './scenarios.js'

const shape = (n: number, more: Partial<Shape> = {}): Shape => ({
  n,
  k: 4,
  r: 2,
  class: 'stateless',
  zones: 1,
  ...more,
})

t.test('a poisonous tenant is contained', async (t) => {
  for (const one of shapes([12, 20], [[4, 2]])) sweepContainment(t, one, 15 * MINUTE_MS)
})

t.test('after a fleet is replaced, every tenant has a full shard of live workers', async (t) => {
  for (const one of shapes([4, 8], [[4, 2]])) sweepReplacement(t, one)
  for (const one of shapes([1, 4], [[1, 0]])) sweepReplacement(t, one, true)
})

t.test('two unrelated crashes do not give a poisonous tenant more workers', async (t) => {
  for (const n of [12, 20, 60]) {
    for (const end of ENDS) {
      const fleet = new Fleet(shape(n))
      t.equal(poison(fleet, end, 'never', 10 * MINUTE_MS).killed <= 6, true)
      for (const id of [...fleet.alive.keys()].slice(0, 2)) fleet.crash(id)
      t.equal(poison(fleet, end, 'never', 10 * MINUTE_MS).killed, 0, `${n} workers, ${end}`)
    }
  }
})

t.test('in a pool at its workersMax, replacements wait instead of evicting the tombstones', async (t) => {
  const fleet = new Fleet(shape(60), { workersMax: 60 })
  t.equal(poison(fleet, 'dispose', 'new id soon', 10 * MINUTE_MS).killed, 6)
  t.match(fleet.view, { up: 54, forgotten: 6, waiting: 6 })
  t.equal(fleet.do(setPool({ workersMax: 100 })).code, OK)
  fleet.advance(MINUTE_MS)
  t.match(fleet.view, { up: 60, waiting: 0 })
})

t.test('a lost zone, or half of a fleet of mixed ages, still freezes the pool', async (t) => {
  const losses: readonly [string, number, (i: number) => boolean][] = [
    ['the oldest zone', 3, (i) => i < 4],
    ['every other worker', 1, (i) => i % 2 === 0],
  ]
  for (const [name, zones, isLost] of losses) {
    const fleet = new Fleet(shape(0, { k: 2, r: 1 }), { workersMax: 100 })
    for (let i = 0; i < 12; i++) {
      fleet.join(`w${i}`, `z${Math.floor((i * zones) / 12)}`)
      fleet.advance(MINUTE_MS)
    }
    fleet.advance(MINUTE_MS)
    for (let i = 0; i < 12; i++) if (isLost(i)) fleet.crash(`w${i}`)
    fleet.advance(10 * MINUTE_MS)
    t.match(fleet.view, { frozen: true, forgotten: 0 }, name)
  }
})

t.test(
  'a pool that froze in format 3 recovers after the upgrade; until then its rows are those of format 3',
  async (t) => {
    const f = new PoolFixture({ shardSize: 2, lookbackMs: 60_000 }, {}, 3)
    for (let i = 0; i < 7; i++) f.join(`old${i}`)
    f.runFor(20_000)
    f.leave('old6')
    for (let i = 0; i < 6; i++) f.crash(`old${i}`)
    for (let i = 0; i < 6; i++) f.join(`new${i}`)
    f.runFor(120_000)
    t.match(f.view, { up: 6, down: 6, frozen: true })
    const widths = stored(f.machine).map(([table, , fields]) => `${table} ${fields.length}`)
    t.same(
      new Set(widths.filter((one) => /^(pools|workers|departures)/.test(one))),
      new Set(['pools 13', 'workers 13']),
    )
    f.upgrade(4)
    f.runFor(20_000)
    t.match(f.view, { up: 6, down: 0, frozen: false })
  },
)

t.test('isolated: a worker whose tenant is freed fills a vacant place', async (t) => {
  const fleet = new Fleet(shape(1, { k: 1, class: 'isolated' }))
  fleet.join('new', 'z1')
  fleet.advance(MINUTE_MS)
  fleet.do(assign('late'))
  fleet.leave('w0')
  t.same([fleet.targets('tenant-0'), fleet.targets('late')], [[], ['new']])
  t.match(
    fleet.do(setPool({ ...fleet.view.spec, workersMax: 1 })),
    { code: codeOf('POOL_CONFLICT') },
    'the vacant place needs an entry',
  )
  fleet.do(free('late'))
  t.same(fleet.targets('tenant-0'), ['new'])
})

t.test('an operator can remove a tombstone, and one whose id no longer fits the map is dropped', async (t) => {
  const f = new PoolFixture({ settleMs: 0, lookbackMs: 60_000 })
  for (const id of ['a', 'b', 'c', 'd', 'long']) f.join(id)
  const token = f.alive.get('a')!
  f.dispose('a')
  f.dispose('long')
  f.do(leave('a', token))
  t.equal(f.view.forgotten, 2, 'a repeated request changes nothing')
  t.same(stored(reloaded(f.machine)), stored(f.machine))
  f.do(leave('a', 0))
  t.equal(f.stateOf('a'), undefined)
  f.do(setPool({ settleMs: 0, lookbackMs: 60_000, workerBytesMax: 1 }))
  t.same([f.view.forgotten, f.map.history!.departures.map(({ id }) => id)], [0, ['a']])
  f.do({ op: OP.poolDelete, principal: 'p', name: POOL, request: null })
  t.notOk(stored(f.machine).some(([table]) => table === 'departures'))
})

t.test('the history holds the newest workersMax departures', async (t) => {
  const f = new PoolFixture({ settleMs: 0, lookbackMs: 60_000, workersMax: 4 })
  f.join('stays')
  for (let i = 0; i < 6; i++) {
    f.join(`w${i}`)
    f.runFor(1_000)
    f.leave(`w${i}`)
  }
  t.same(
    f.map.history!.departures.map(({ id }) => id),
    ['w5', 'w4', 'w3', 'w2'],
  )
})

t.test('a join supersedes only the grant that it names, and a probe extends nothing', async (t) => {
  const f = new PoolFixture({ settleMs: 0 })
  f.join('w1')
  const old = f.alive.get('w1')!
  const { version } = f.view
  t.equal(f.do(join('w1', { supersedes: old + 1 })).code, codeOf('LEASE_HELD'))
  const token = tokenOf(f.do(join('w1', { supersedes: old, request: request(1) })))
  t.same(f.do(checkIn('w1', old)).fields, [old, 'superseded'])
  t.same([f.view.version, f.map.workers[0]!.state], [version, WORKER.up], 'no shard has changed')
  f.nowMs += 4_000
  t.match(f.do({ ...checkIn('w1', token), probe: true } as PoolCommand).fields.slice(0, 3), [
    token,
    TTL_MS,
    TTL_MS - 4_000,
  ])
})

t.test('in format 3 the places of an isolated pool have no gaps, so a new place is the highest plus one', async (t) => {
  const f = new PoolFixture({ settleMs: 0 }, {}, 3)
  const isolate = () => detailOf(f.do(setPool({ class: 'isolated', settleMs: 0 })))
  for (const id of ['a', 'b']) f.join(id)
  f.join('c')
  f.crash('c')
  f.runFor(80_000)
  t.equal(f.stateOf('c'), 'forgotten')
  t.match(isolate(), /its class cannot change/, 'so no row without a place reaches an isolated pool')

  const isolated = new PoolFixture({ class: 'isolated', settleMs: 0 }, {}, 3)
  for (const id of ['a', 'b', 'c']) isolated.join(id)
  isolated.leave('b')
  isolated.do(leave('b', 0))
  isolated.runFor(2_000)
  t.equal(isolated.stateOf('b'), 'forgotten', 'a vacant place is never dropped')
  for (const id of ['d', 'e']) isolated.join(id)
  t.same(
    isolated.map.workers.map(({ id, place }) => `${id}${place}`),
    ['a0', 'c2', 'd1', 'e3'],
  )
})

t.test('lookback keeps the workers of a larger shard size until the window has passed', async (t) => {
  const spec = { settleMs: 0, lookbackMs: 60_000 }
  const f = new PoolFixture({ ...spec, shardSize: 4 })
  for (let at = 0; at < 12; at++) f.join(`w${at}`)
  f.runFor(61_000)
  f.do(setPool({ ...spec, shardSize: 2 }))
  f.runFor(59_000)
  t.equal(lookbackOf(f.map, 'acme').length, 4)
  f.runFor(2_000)
  t.equal(lookbackOf(f.map, 'acme').length, 2)
})
