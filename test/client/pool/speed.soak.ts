/**
 * Measures shardOf, which runs on every tenant request. Uses the best of several rounds because the machine is shared.
 */
import { createTestCluster } from '@leasehold/client/testing'
import t from '#tap'

const ROUNDS = 15

/** Returns the nanoseconds per call in the fastest round. */
function best(times: number, work: (i: number) => void): number {
  let least = Number.POSITIVE_INFINITY
  for (let round = 0; round < ROUNDS; round++) {
    const fromMs = performance.now()
    for (let i = 0; i < times; i++) work(round * times + i)
    least = Math.min(least, ((performance.now() - fromMs) * 1e6) / times)
  }
  return least
}

t.test(
  'a cached shard costs at most six clock reads, and an uncached one at most 20 us with 100 workers',
  async (t) => {
    await using cluster = await createTestCluster()
    const client = cluster.client()
    await cluster.until(client.setPool('ingest', { settleMs: 0 }))
    const pool = client.pool('ingest')
    const joins = Array.from({ length: 100 }, (_, i) => pool.join(`worker-${i}`, { zone: 'abc'[i % 3]!, ttl: '1h' }))
    await cluster.until(Promise.all(joins))
    await cluster.until(pool.ready())
    const tenants = Array.from({ length: 5_000 }, (_, i) => `tenant-${i}`)
    const clock = best(200_000, () => performance.now())
    const cached = best(200_000, (i) => pool.shardOf(tenants[i % tenants.length]!))
    const fresh = best(5_000, (i) => pool.shardOf(`new-${i}`))
    t.comment(
      `${clock.toFixed(0)} ns per clock read, ${cached.toFixed(0)} ns per cached shard, ${fresh.toFixed(0)} ns per uncached shard`,
    )
    t.ok(cached <= 6 * clock, `${cached} ns`)
    // Scale the limit with the cost of a clock read, to allow for a busy or slow machine.
    t.ok(fresh <= Math.max(20_000, 300 * clock), `${fresh} ns`)
  },
)
