/** Which maps and states a client takes, and what it makes of them. */
import { PoolMapState, ShardTable, STALE_MS } from '@leasehold/client/internals'
import {
  decodeMap,
  decodeStates,
  encodeMap,
  encodeStates,
  type PoolMap,
  type PoolWorker,
  WORKER,
  type WorkerState,
} from '@leasehold/protocol'
import t from 'tap'
import fc from '../../support/fast-check.js'
import { poolMap, worker, workers } from '../../support/pool-maps.js'

const published = (map: PoolMap) => decodeMap(encodeMap(map, 10_000))
const statesOf = (map: PoolMap) => decodeStates(encodeStates(map, encodeMap(map, 10_000)))
const inState = (state: WorkerState) => (one: PoolWorker) => ({ ...one, state })

t.test('a map never makes way for an older one, or an empty one, but for any of another cluster', async (t) => {
  const held = new PoolMapState()
  t.equal(held.applyMap(published(poolMap({ workers: [] })), 'c1'), 'empty')
  t.equal(held.current, null)
  t.equal(held.applyMap(published(poolMap({ epoch: 7, version: 20 })), 'c1'), null)
  t.equal(held.applyMap(published(poolMap({ epoch: 7, version: 19 })), 'c1'), 'older')
  t.equal(held.applyMap(published(poolMap({ epoch: 6, version: 90 })), 'c1'), 'older')
  t.equal(held.applyMap(published(poolMap({ epoch: 7, version: 21, workers: [] })), 'c1'), 'empty')
  t.equal(held.applyMap(published(poolMap({ epoch: 7, version: 20, clusterMs: 99_000 })), 'c1'), 'same')
  t.equal(held.current!.table.map.version, 20)
  t.equal(held.applyMap(published(poolMap({ epoch: 2, version: 3 })), 'c2'), null)
  t.equal(held.current!.table.map.version, 3)
})

t.test('states belong to the map of their digest, never go back, and never leave nobody', async (t) => {
  const held = new PoolMapState()
  const map = poolMap({ clusterMs: 60_000 })
  held.applyMap(published(map), 'c1')
  t.equal(held.complete, false)
  const down = { ...map, workers: map.workers.with(2, worker(2, { state: WORKER.down })) }
  t.equal(held.applyStates(statesOf(poolMap({ version: 10 })), 0), false)
  t.equal(held.complete, false, 'states of another map say nothing')
  t.equal(held.applyStates(statesOf(down), 1_000), true)
  t.equal(held.staleFromMs, 1_000 + STALE_MS)
  t.equal(held.applyStates(statesOf(map), 2_000), false, 'time stood still')
  t.equal(held.applyStates(statesOf({ ...map, clusterMs: 59_000 }), 2_000), false, 'a member that lags behind')
  t.equal(held.current!.table.stateOf('w0002'), WORKER.down)
  t.equal(held.staleFromMs, 1_000 + STALE_MS)
  const gone = { ...map, clusterMs: 61_000, workers: map.workers.map(inState(WORKER.forgotten)) }
  t.equal(held.applyStates(statesOf(gone), 3_000), false)
  t.equal(held.current!.table.stateOf('w0001'), WORKER.up)
  t.equal(held.staleFromMs, 3_000 + STALE_MS, 'the cluster is there')
  held.applyMap(published({ ...map, version: 11, workers: workers(13) }), 'c1')
  t.equal(held.current!.table.stateOf('w0002'), WORKER.down, 'a new map brings nobody back to life')
})

t.test('whatever comes in whatever order, the version of one cluster never goes back', async () => {
  const frame = fc.record({
    epoch: fc.integer({ min: 1, max: 3 }),
    version: fc.integer({ min: 1, max: 6 }),
    size: fc.nat(3),
  })
  fc.assert(
    fc.property(fc.array(frame, { maxLength: 40 }), (frames) => {
      const held = new PoolMapState()
      let last = [0, 0]
      for (const { epoch, version, size } of frames) {
        held.applyMap(published(poolMap({ epoch, version: 10 * epoch + version, workers: workers(size) })), 'c1')
        if (held.current === null) continue
        const { map } = held.current.table
        if (map.workers.length === 0) throw new Error('an empty map was taken')
        if (map.epoch < last[0]! || (map.epoch === last[0] && map.version < last[1]!)) throw new Error('it went back')
        last = [map.epoch, map.version]
      }
    }),
  )
})

const table = (count: number, spec: object, stateOf: (i: number) => WorkerState = () => WORKER.up) => {
  const made = new ShardTable(poolMap({ spec: { shardSize: 2, replacementsMax: 2, ...spec }, workers: workers(count) }))
  made.setStates(stateOf)
  return made
}
const plain = (from: ShardTable, tenant: string) => from.shardOf(tenant, undefined, false, 60_000)
const ids = (from: ShardTable, tenant: string, options?: object) =>
  from.shardOf(tenant, options, false, 60_000).workers.map(({ id }) => id)

t.test('who is up comes first; where a whole shard is down, those who follow it in the deal take over', async (t) => {
  const before = table(12, {})
  const [first, second] = ids(before, 'x') as [string, string]
  const without =
    (...gone: string[]) =>
    (i: number) =>
      gone.includes(worker(i).id) ? WORKER.down : WORKER.up
  t.match(plain(table(12, {}, without(first)), 'x').workers, [
    { id: second, state: 'up' },
    { id: first, state: 'down' },
  ])
  const others = plain(table(12, {}, without(first, second)), 'x').workers
  t.match(others, [{ state: 'up' }, { state: 'up' }])
  const hand = ids(table(12, { shardSize: 4, replacementsMax: 0 }), 'x')
  t.same(new Set([first, second, ...others.map(({ id }) => id)]), new Set(hand), 'and nobody beyond them')
  const all = plain(table(12, {}, without(...hand)), 'x').workers
  t.match(
    all,
    [
      { id: first, state: 'down' },
      { id: second, state: 'down' },
    ],
    'where all are down, they are tried anyway',
  )
  const small = ids(table(7, {}), 'x') as [string, string]
  t.match(
    plain(table(7, {}, without(...small)), 'x').workers,
    [{ id: small[0] }, { id: small[1] }],
    'one tenant does not reach more than half of a pool',
  )
})

t.test('who was forgotten is in no shard; too few workers, or too few in a zone, are told of', async (t) => {
  const forgotten = table(12, {}, (i) => (i % 2 ? WORKER.forgotten : WORKER.up))
  for (let i = 0; i < 50; i++) for (const id of ids(forgotten, `t${i}`)) t.equal(Number(id.slice(1)) % 2, 0)
  t.match(plain(table(1, {}), 'x'), { short: true, uneven: false })
  const lone = new ShardTable(
    poolMap({ spec: { shardSize: 4 }, workers: [...workers(6, { zone: 'a' }), worker(6, { zone: 'b' })] }),
  )
  t.match(plain(lone, 'x'), { short: false, uneven: true })
})

t.test('layers are drawn apart, sizes lie within each other, and a lookback has whoever was there', async (t) => {
  const pool = table(40, { lookbackMs: 10_000 })
  const tenants = Array.from({ length: 40 }, (_, i) => `t${i}`)
  t.ok(tenants.some((one) => ids(pool, one).join() !== ids(pool, one, { layer: 'cache' }).join()))
  for (const tenant of tenants) {
    t.same(ids(pool, tenant, { size: 5 }).slice(0, 2), ids(pool, tenant))
    t.same(new Set(ids(pool, tenant, { lookback: true })), new Set(ids(pool, tenant)), 'nothing has changed')
  }
  const newcomer = new ShardTable(
    poolMap({
      spec: { shardSize: 2, lookbackMs: 10_000 },
      workers: workers(12).with(5, worker(5, { sinceMs: 55_000 })),
    }),
  )
  const moved = tenants.filter((one) => ids(newcomer, one).includes('w0005'))
  t.not(moved.length, 0)
  const asked = (clusterMs: number) =>
    new Set(moved.map((tenant) => newcomer.shardOf(tenant, { lookback: true }, false, clusterMs).workers.length))
  t.same(asked(60_000), new Set([3]), 'who had the place is asked too')
  t.same(asked(65_001), new Set([2]), 'for so long')
})
