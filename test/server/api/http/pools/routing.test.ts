/** HTTP and the library give a tenant the same workers, in the same order, with any lookback, size and layer. */
import { ShardTable } from '@leasehold/client/internals'
import { type PoolMap, type PoolView, WORKER, type WorkerState } from '@leasehold/protocol'
import t from '#tap'
import { serve } from '../../../../support/member.js'
import { EMPTY_POOL, poolMap, worker, workers } from '../../../../support/pool-maps.js'
import { FakeReplica } from '../support/fake-replica.js'
import { createApiClient } from '../support/request.js'

const { up, down, forgotten } = WORKER
const STATES: Readonly<Record<string, (i: number) => WorkerState>> = {
  'all up': () => up,
  'most down': (i) => (i % 3 === 0 ? up : down),
  'some forgotten': (i) => ([up, down, down, forgotten] as const)[i % 4]!,
}
const history = {
  shardSize: { value: 3, untilMs: 59_000 },
  spares: { value: 0, untilMs: 0 },
  departures: [{ id: 'gone', zone: 'a', weight: 9, untilMs: 59_000 }],
}
const sizes = new Map([['a', { size: 5, earlier: { value: 0, untilMs: 0 } }]])
const OPTIONS = [{}, { lookback: true }, { size: 1 }, { layer: 'cache' }, { lookback: true, size: 4, layer: 'cache' }]

t.test('the HTTP route and the client library return the same shard', async (t) => {
  let map: PoolMap = poolMap()
  const replica = new FakeReplica()
  replica.state.poolMap = () => map
  replica.state.pool = (): PoolView => ({ ...map, ...EMPTY_POOL })
  const served = await serve({ replica })
  t.teardown(() => served.close())
  const api = await createApiClient(t, served)
  for (const [name, stateAt] of Object.entries(STATES)) {
    const fleet = workers(12).map((_, i) =>
      worker(i, { state: stateAt(i), meta: `host-${i}`, cordoned: i % 2 === 0 && stateAt(i) === down }),
    )
    map = poolMap({
      version: map.version + 1,
      spec: { shardSize: 2, lookbackMs: 10_000 },
      workers: fleet,
      history,
      sizes,
    })
    const table = new ShardTable(map)
    for (const tenant of ['a', 'b', 'c', 'd', 'e', 'f']) {
      for (const options of OPTIONS) {
        const shard = table.shardOf(tenant, options, false, map.clusterMs).workers
        const query = Object.entries(options)
          .map((pair) => pair.join('='))
          .join('&')
        const body = (await api('GET', `/v1/pools/ingest/shards/${tenant}?${query}`)).body as Record<string, unknown>
        const ids = (...states: string[]) => shard.filter(({ state }) => states.includes(state)).map(({ id }) => id)
        t.same(
          [body.workers, body.down, body.cordoned, body.meta],
          [ids('up', 'down', 'cordoned'), ids('down', 'cordoned'), ids('cordoned'), shard.map(({ meta }) => meta)],
          `${name}, ${tenant}, ${query}`,
        )
      }
    }
  }
  map = poolMap({ spec: { class: 'isolated' } })
  replica.state.shard = () => ({ workers: ['w0001'], version: 1, flags: [] })
  for (const query of ['lookback=true', 'size=2', 'layer=cache'])
    t.match(await api('GET', `/v1/pools/ingest/shards/a?${query}`), { status: 409, body: { code: 'POOL_CONFLICT' } })
  for (const query of ['size=0', 'size=65', 'size=x', 'layer=a%20b'])
    t.match(await api('GET', `/v1/pools/ingest/shards/a?${query}`), { status: 400 }, query)
})
