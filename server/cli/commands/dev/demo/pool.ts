/** The demo's pool: twelve workers in three zones. One of them goes down and returns, again and again. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { DemoContext } from './context.js'

const POOL = 'render'
const ZONES = ['a', 'b', 'c']
const WORKERS_PER_ZONE = 4
const FLAKY = { id: 'render-b2', upMs: 20_000, downMs: 20_000, ttlMs: 3_000 }
const TTL_MS = 10_000

export async function runPool(demo: DemoContext): Promise<unknown> {
  const { client, signal } = demo
  await demo.retry(() => client.setPool(POOL, { shardSize: 3, metaBytesMax: 32 }, { signal }))
  if (signal.aborted) return
  const workers = ZONES.flatMap((letter, zoneAt) =>
    Array.from({ length: WORKERS_PER_ZONE }, (_, at) =>
      runWorker(demo, `${POOL}-${letter}${at + 1}`, `zone-${letter}`, `10.${zoneAt + 1}.0.${at + 11}:9000`),
    ),
  )
  return Promise.all(workers)
}

function runWorker(demo: DemoContext, id: string, zone: string, meta: string): Promise<void> {
  const { client, signal } = demo
  const isFlaky = id === FLAKY.id
  const ttl = isFlaky ? FLAKY.ttlMs : TTL_MS
  return demo.repeat(async () => {
    // The takeover replaces the worker of an earlier run, whose grant may not have expired yet.
    const worker = await client.pool(POOL).join(id, { zone, meta, ttl, takeover: true, signal })
    const crashAt = isFlaky ? performance.now() + demo.scaled(FLAKY.upMs) : Number.POSITIVE_INFINITY
    while (performance.now() < crashAt) {
      await sleep(ttl / 4, undefined, { signal })
      if (worker.lost !== null) return
      worker.checkIn()
    }
    await sleep(ttl + demo.scaled(FLAKY.downMs), undefined, { signal })
  })
}
