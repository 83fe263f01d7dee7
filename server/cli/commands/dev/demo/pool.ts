/**
 * The demo's pools. The stateless one has twelve workers in three zones, one of which goes down and returns, again and
 * again. The isolated one has six workers, and stores a shard for each of a few tenants.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { DemoContext } from './context.js'

const POOL = 'render'
const ZONES = ['a', 'b', 'c']
const WORKERS_PER_ZONE = 4
const FLAKY = { id: 'render-b2', upMs: 20_000, downMs: 20_000, ttlMs: 3_000 }
const TTL_MS = 10_000
const ISOLATED = { name: 'databases', spec: { class: 'isolated', shardSize: 2, overlapMax: 1, settleMs: 200 } } as const
const TENANTS = ['storefront', 'mobile-app', 'warehouse-sync', 'price-crawler']

export const runPools = (demo: DemoContext): Promise<unknown> => Promise.all([runStateless(demo), runIsolated(demo)])

async function runStateless(demo: DemoContext): Promise<unknown> {
  const { client, signal } = demo
  await demo.retry(() => client.setPool(POOL, { shardSize: 3, metaBytesMax: 32 }, { signal }))
  if (signal.aborted) return
  const workers = ZONES.flatMap((letter, zoneAt) =>
    Array.from({ length: WORKERS_PER_ZONE }, (_, at) =>
      runWorker(demo, POOL, `${POOL}-${letter}${at + 1}`, {
        zone: `zone-${letter}`,
        meta: `10.${zoneAt + 1}.0.${at + 11}:9000`,
      }),
    ),
  )
  return Promise.all(workers)
}

async function runIsolated(demo: DemoContext): Promise<unknown> {
  const { client, signal } = demo
  const { name, spec } = ISOLATED
  await demo.retry(() => client.setPool(name, spec, { signal }))
  if (signal.aborted) return
  const workers = ZONES.flatMap((letter) =>
    [1, 2].map((number) => runWorker(demo, name, `db-${letter}${number}`, { zone: `zone-${letter}` })),
  )
  await demo.retry(async () => {
    while (((await client.getPool(name, { signal }))?.up ?? 0) < workers.length) await demo.pause(500)
    for (const tenant of TENANTS) await client.pool(name).assign(tenant, { signal })
  })
  return Promise.all(workers)
}

function runWorker(demo: DemoContext, pool: string, id: string, place: { zone: string; meta?: string }): Promise<void> {
  const { client, signal } = demo
  const isFlaky = id === FLAKY.id
  const ttl = isFlaky ? FLAKY.ttlMs : TTL_MS
  return demo.repeat(async () => {
    // The takeover replaces the worker of an earlier run, whose grant may not have expired yet.
    const worker = await client.pool(pool).join(id, { ...place, ttl, takeover: true, signal })
    const crashAt = isFlaky ? performance.now() + demo.scaled(FLAKY.upMs) : Number.POSITIVE_INFINITY
    while (performance.now() < crashAt) {
      await sleep(ttl / 4, undefined, { signal })
      if (worker.lost !== null) return
      worker.checkIn()
    }
    await sleep(ttl + demo.scaled(FLAKY.downMs), undefined, { signal })
  })
}
