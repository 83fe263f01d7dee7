import { NO_PEAK, type PoolMap, type PoolView, type ShardView, sharderOf, WORKER } from '@leasehold/protocol'
import { TenantShards } from '@leasehold/server/intake'
import t from '#tap'
import { EmptyState } from '../../../support/empty-state.js'
import { poolMap, worker, workers } from '../../../support/pool-maps.js'

class State extends EmptyState {
  readonly maps = new Map<string, PoolMap>()
  mapReads = 0
  override poolMap = (name: string) => {
    this.mapReads++
    return this.maps.get(name) ?? null
  }
  override pool = (name: string): PoolView | null => {
    const map = this.maps.get(name)
    if (map === undefined) return null
    const forgotten = map.workers.filter(({ state }) => state === WORKER.forgotten).length
    return {
      ...map,
      up: 0,
      down: 0,
      waiting: 0,
      forgotten,
      frozen: false,
      tenants: 0,
      cordoned: 0,
      sizedTenants: 0,
      largestShardSize: 4,
    }
  }
  override shard = (_: string, tenant: string): ShardView | null =>
    tenant === 'a' ? { workers: ['w1', ''], version: 9, flags: ['vacant'] } : null
}

t.test('a member deals the same shards as a client, from the current pool', async (t) => {
  const state = new State()
  const shards = new TenantShards({ state })
  const dealt = (map: PoolMap, tenant: string) =>
    sharderOf(map)
      .shardOf(tenant)
      .members.map((at) => map.workers[at]!.id)
  const checkAgainst = (map: PoolMap) => {
    state.maps.set('ingest', map)
    for (const tenant of ['x', 'y', 'z', 'ä b']) {
      t.same(shards.find({ name: 'ingest', tenant }), { workers: dealt(map, tenant), version: map.version, flags: [] })
    }
  }
  checkAgainst(poolMap())
  t.equal(state.mapReads, 1, 'the sharder is built once')
  const gone = dealt(poolMap(), 'x')[0]!
  checkAgainst(
    poolMap({ workers: workers(12).map((one) => (one.id === gone ? { ...one, state: WORKER.forgotten } : one)) }),
  )
  checkAgainst(poolMap({ version: 10, workers: workers(8) }))
  checkAgainst(poolMap({ epoch: 20, version: 20, workers: workers(7) }))
  state.maps.set('ingest', poolMap({ workers: [...workers(3, { zone: 'a' }), worker(3, { zone: 'b' })] }))
  t.same(shards.find({ name: 'ingest', tenant: 'x' }).flags, ['uneven'])
  state.maps.set('ingest', poolMap({ version: 30, workers: workers(2) }))
  t.same(shards.find({ name: 'ingest', tenant: 'x' }).flags, ['short'])
})

t.test('isolated shards are returned as stored, and a missing pool or shard is an error', async (t) => {
  const state = new State()
  const shards = new TenantShards({ state })
  t.throws(() => shards.find({ name: 'ingest', tenant: 'a' }), { code: 'POOL_NOT_FOUND' })
  state.maps.set('ingest', poolMap({ spec: { class: 'isolated' } }))
  t.same(shards.find({ name: 'ingest', tenant: 'a' }), { workers: ['w1', ''], version: 9, flags: ['vacant'] })
  t.throws(() => shards.find({ name: 'ingest', tenant: 'b' }), { code: 'SHARD_NOT_FOUND' })
})

t.test('only the sharders of the most recent pools are cached', async (t) => {
  const state = new State()
  const shards = new TenantShards({ state }, 262_144)
  const names = Array.from({ length: 65 }, (_, i) => `p${i}`)
  for (const name of names) state.maps.set(name, poolMap({ name }))
  for (const name of names) shards.find({ name, tenant: 'x' })
  shards.find({ name: 'p64', tenant: 'x' })
  t.equal(state.mapReads, 65)
  shards.find({ name: 'p0', tenant: 'x' })
  t.equal(state.mapReads, 66)
})

t.test('a pool that exceeds the cache keeps its map, and only the sharder that was needed last', async (t) => {
  const state = new State()
  const sizes = new Map([['x', { size: 7, earlier: NO_PEAK }]])
  state.maps.set('ingest', poolMap({ spec: { sizedTenantsMax: 1 }, sizes }))
  const shards = new TenantShards({ state }, 1)
  const sizeOf = (tenant: string) => shards.find({ name: 'ingest', tenant }).workers.length
  sizeOf('x')
  const { bytes } = shards
  t.strictSame([sizeOf('y'), sizeOf('x'), shards.bytes, state.mapReads], [4, 7, bytes, 1])
})

t.test('a member deals a tenant its stored size', async (t) => {
  const state = new State()
  const sizes = new Map([['x', { size: 7, earlier: NO_PEAK }]])
  state.maps.set('ingest', poolMap({ spec: { sizedTenantsMax: 1 }, sizes }))
  const shards = new TenantShards({ state })
  t.same(
    ['x', 'y', 'x'].map((tenant) => shards.find({ name: 'ingest', tenant }).workers.length),
    [7, 4, 7],
  )
})
