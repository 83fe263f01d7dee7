/** Pool administration through the client, tested against an in-memory server. */
import { claim, failure } from '../support/assertions.js'

claim('a pool is created, updated conditionally, listed and deleted', async (t, cluster) => {
  const client = cluster.client()
  const version = await cluster.until(client.setPool('ingest', { shardSize: 3 }, { ifVersion: 0 }))
  t.match(await cluster.until(client.getPool('ingest')), {
    name: 'ingest',
    epoch: Number,
    version,
    shardSize: 3,
    class: 'stateless',
    workersMax: 100,
    up: 0,
    down: 0,
    waiting: 0,
    forgotten: 0,
    frozen: false,
    tenants: 0,
  })
  t.match(await cluster.until(failure(client.setPool('ingest', {}, { ifVersion: 0 }))), { code: 'VERSION_CHANGED' })
  const next = await cluster.until(client.setPool('ingest', { shardSize: 2 }, { ifVersion: version }))
  t.ok(next > version)
  await cluster.until(client.setPool('search', { class: 'isolated' }))
  t.match(await cluster.until(client.listPools({ limit: 1 })), { pools: [{ name: 'ingest' }], next: 'ingest' })
  t.match(await cluster.until(client.listPools({ after: 'ingest' })), {
    pools: [{ name: 'search', overlapMax: 2 }],
    next: null,
  })
  t.match(await cluster.until(failure(client.deletePool('ingest', { ifVersion: version }))), {
    code: 'VERSION_CHANGED',
  })
  t.equal(await cluster.until(client.deletePool('ingest')), true)
  t.equal(await cluster.until(client.deletePool('ingest')), false)
  t.equal(await cluster.until(client.getPool('ingest')), null)
  t.match(await failure(client.setPool('x', { shardSize: 0 })), { code: 'INVALID_ARGUMENT', executed: 'no' })
  t.match(await failure(client.setPool('x', { size: 4 } as never)), { code: 'INVALID_ARGUMENT', message: /size/ })
})

claim('watch and history include pool events only on request', async (t, cluster) => {
  const client = cluster.client()
  const [some, all] = [client.watch(), client.watch({ pools: true })]
  const [first, second] = [some.next(), all.next()]
  await cluster.advance(50)
  await cluster.until(client.setPool('ingest'))
  await cluster.until(client.setQuota('api', { bandwidths: [{ tokens: 1, perMs: 1_000 }] }))
  t.match((await cluster.until(first)).value, { type: 'quotaSet' })
  t.match((await cluster.until(second)).value, { type: 'poolSet', name: 'ingest', cause: 'pool' })
  for (const [options, types] of [
    [{}, ['quotaSet']],
    [{ pools: true }, ['poolSet', 'quotaSet']],
  ] as const) {
    const page = await cluster.until(client.history(options).next())
    t.same(
      page.value!.events.map(({ type }) => type),
      types,
    )
  }
  await Promise.all([some.return(), all.return()])
})
