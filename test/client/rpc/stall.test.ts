/** A stall of the caller's own event loop is never blamed on the cluster, whatever its length and position. */
import type { Client } from '@leasehold/client'
import { OP } from '@leasehold/protocol'
import t from '#tap'
import { claim, failure } from '../support/assertions.js'
import { FakeWorld } from '../support/fake.js'

const LATENCY_MS = 10
const TIMEOUT_MS = 250
/** Stall lengths: well below the timeout, just below it, just above it, and above every connection timeout. */
const LENGTHS_MS = [40, 215, 235, 249, 251, 300, 990, 2_500, 12_000, 70_000]
/** Stall start times: before the request is sent, then during the dial, handshake, request and response. */
const STARTS_MS = [0, 5, 15, 25, 35, 45, 55]

type Prepare = (client: Client) => Promise<() => Promise<unknown>>

const CALLS: Record<string, Prepare> = {
  'the first request of a client': async (client) => () => client.get('n', { timeout: TIMEOUT_MS }),
  'a read': async (client) => {
    await client.ready()
    return () => client.list({ timeout: TIMEOUT_MS })
  },
  'a cached read': async (client) => {
    await client.ready()
    return () => client.get('n', { timeout: TIMEOUT_MS, maxAge: '1s' })
  },
  'an acquire': async (client) => () => client.acquire('n', { timeout: TIMEOUT_MS, ttl: '1h' }),
  'a release': async (client) => {
    const lease = await client.acquire('n', { ttl: '1h' })
    return () => lease.release({ timeout: TIMEOUT_MS })
  },
  'a renewal': async (client) => {
    const lease = await client.acquire('n', { ttl: '1h' })
    return () => lease.renew()
  },
}

function setUp(): { world: FakeWorld; client: Client } {
  const world = new FakeWorld()
  world.network.latencyMs = () => LATENCY_MS
  return { world, client: world.client({ timeout: '1s' }) }
}

for (const [name, prepare] of Object.entries(CALLS)) {
  t.test(`${name} succeeds`, async (t) => {
    const failed: string[] = []
    for (const lengthMs of LENGTHS_MS) {
      for (const startMs of STARTS_MS) {
        const { world, client } = setUp()
        const call = await world.time.until(prepare(client))
        const outcome = call().catch((error) => failed.push(`${lengthMs} ms at ${startMs} ms: ${error.code}`))
        if (startMs > 0) await world.time.advance(startMs)
        world.machine.stall(lengthMs)
        await world.time.until(outcome)
      }
    }
    t.same(failed, [])
  })
}

claim("waiting for a pool's map succeeds", async (t, cluster) => {
  const worker = cluster.client()
  await cluster.until(worker.setPool('p', { settleMs: 0 }))
  await cluster.until(worker.pool('p').join('w1', { ttl: '1h' }))
  cluster.network.latencyMs = () => LATENCY_MS
  for (const lengthMs of [1_990, 2_010, 12_000]) {
    const machine = cluster.machine()
    const ready = cluster.client({ machine }).pool('p').ready({ timeout: '2s' })
    machine.stall(lengthMs)
    await t.resolves(cluster.until(ready), `${lengthMs} ms`)
  }
})

t.test('a stall that ends just before a long timeout leaves the request time to be sent', async (t) => {
  for (const timeout of [1_000, 1_020, 2_000, 10_000, 60_000]) {
    const { world, client } = setUp()
    await world.time.until(client.ready())
    const listed = client.list({ timeout })
    world.machine.stall(timeout - 1)
    await t.resolves(world.time.until(listed), `${timeout} ms`)
  }
})

t.test('an answer that arrived during a stall too short to detect wins over the timeout', async (t) => {
  const { world, client } = setUp()
  await world.time.until(client.ready())
  const listed = client.list({ timeout: 2 * LATENCY_MS + 1 })
  await world.time.advance(2 * LATENCY_MS - 1)
  world.machine.stall(3)
  await t.resolves(world.time.until(listed))
})

t.test('a pong that arrived during a stall keeps the connection', async (t) => {
  for (const lengthMs of [260, 3_010, 10_000]) {
    const world = new FakeWorld()
    world.network.latencyMs = () => LATENCY_MS
    world.answer = (request) => (request.op === OP.list ? null : world.obliging(request))
    const client = world.client({ endpoints: ['http://a.test', 'http://b.test'] })
    await world.time.until(client.ready())
    const unanswered = failure(client.list({ timeout: '20s' }))
    await world.time.advance(255) // the ping has left
    world.machine.stall(lengthMs)
    await world.time.until(unanswered)
    t.equal(world.dials, 1, `${lengthMs} ms`)
  }
})

t.test('a request to an unreachable cluster still times out', async (t) => {
  const cases = [
    { timeout: 250, stallsMs: [], leastMs: 250, mostMs: 250 },
    { timeout: 250, stallsMs: [300], leastMs: 300, mostMs: 550 },
    { timeout: 10_000, stallsMs: [3_000], leastMs: 10_000, mostMs: 10_000 },
    { timeout: 10_000, stallsMs: [12_000], leastMs: 12_000, mostMs: 13_000 },
    { timeout: 250, stallsMs: Array<number>(100).fill(100), leastMs: 250, mostMs: 17 * 101 + 250 },
  ]
  for (const { timeout, stallsMs, leastMs, mostMs } of cases) {
    const { world, client } = setUp()
    await world.time.until(client.ready())
    world.freeze()
    const fromMs = world.time.nowMs
    const ended = failure(client.list({ timeout })).then(({ code }) => ({ code, ms: world.time.nowMs - fromMs }))
    for (const lengthMs of stallsMs) {
      world.machine.stall(lengthMs)
      await world.time.advance(lengthMs + 1)
    }
    const { code, ms } = await world.time.until(ended)
    t.equal(code, 'UNREACHABLE')
    t.ok(ms >= leastMs && ms <= mostMs, `timeout ${timeout} ms, ${stallsMs.length} stalls: ${ms} ms`)
  }
})

t.test('a stall counts once, however many calls begin during it', async (t) => {
  const { world, client } = setUp()
  await world.time.until(client.ready())
  world.machine.stall(2_000)
  const reads = []
  for (let ms = 0; ms < 2_000; ms += 40) {
    reads.push(
      client.list({ timeout: TIMEOUT_MS }).then(
        () => 'ok',
        ({ code }) => code,
      ),
    )
    await world.time.advance(40)
  }
  t.same([...new Set(await world.time.until(Promise.all(reads)))], ['ok'])
})
