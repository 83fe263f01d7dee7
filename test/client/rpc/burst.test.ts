/** The client queues and paces a burst, waits out a pause, and leaves a member that stays overloaded. */
import { createTestCluster } from '@leasehold/client/testing'
import { OP } from '@leasehold/protocol'
import t from '#tap'
import { FakeCluster } from '../support/fake-cluster.js'
import { admitUpTo, failuresOf, sweep } from './burst-sweep.js'

t.test('concurrent calls survive any pause that ends a second before their timeout', async (t) => {
  t.same(await sweep([1, 40], [0, 3_000, 9_000]), [])
})

t.test('calls survive a pause of the real server, including requests it had already accepted', async (t) => {
  await using cluster = await createTestCluster({ latencyMs: () => 1 })
  const client = cluster.client()
  await cluster.until(client.ready())
  for (const pauseMs of [1_500, 3_000, 9_000])
    for (const afterMs of [0, 1]) {
      const all = Array.from({ length: 30 }, (_, i) => client.acquire(`${pauseMs}/${afterMs}/${i}`, { ttl: '1m' }))
      cluster.time.after(afterMs + 1e-3, () => cluster.member!.machine.stall(pauseMs))
      await t.resolves(cluster.until(Promise.all(all)))
    }
  await t.resolves(cluster.until(Promise.all(Array.from({ length: 200 }, () => client.list({ limit: 1 })))))
  t.same(client.stats().refusals, {}, 'list calls are paced without a rejection')
})

t.test('a burst is paced to any admission limit, with few rejections', async (t) => {
  for (const [count, limit] of [
    [100, 1],
    [1_000, 30],
    [5_000, 500],
  ] as const)
    for (const kind of count > 1_000 ? ['acquire'] : ['acquire', 'get']) {
      const cluster = new FakeCluster(1)
      const client = cluster.client({ timeout: '1m' })
      admitUpTo(cluster, cluster.members[0]!, limit)
      const call = (i: number) => (kind === 'get' ? client.get(`n/${i}`) : client.acquire(`n/${i}`))
      t.same(await failuresOf(cluster, count, call), [], `${count} x ${kind}, limit ${limit}`)
      const { retries } = client.stats()
      t.ok(retries <= Math.min(count, 4_096) + count / Math.min(limit, 10), `${retries} retries`)
      await cluster.time.until(client.close({ release: false }))
    }
})

t.test('renewals, releases and reads do not wait behind a burst', async (t) => {
  const cluster = new FakeCluster(1)
  const [member] = cluster.members
  member!.inFlightMax = 64
  const client = cluster.client({ timeout: '1m' })
  const [kept, freed] = await cluster.time.until(Promise.all([client.acquire('kept'), client.acquire('freed')]))
  member!.answer = (request) => (request.op === OP.acquire ? null : cluster.state.execute(request))
  for (let i = 0; i < 500; i++) client.acquire(`n/${i}`).catch(() => {})
  await cluster.time.advance(100)
  const startMs = cluster.time.nowMs
  await cluster.time.until(Promise.all([kept.renew(), freed.release()]))
  t.equal(cluster.time.nowMs, startMs, 'even if acquires fill all the places available to them')
  admitUpTo(cluster, member!, 5)
  await cluster.time.advance(3_000)
  const readMs = cluster.time.nowMs
  await cluster.time.until(client.get('kept'))
  t.ok(cluster.time.nowMs - readMs < 1_000 && client.stats().inFlight > 100)
  await cluster.time.until(client.close({ release: false }))
})

t.test('a fully rejected burst waits without a retry storm, and times out as OVERLOADED', async (t) => {
  const cluster = new FakeCluster(1)
  const client = cluster.client()
  admitUpTo(cluster, cluster.members[0]!, 0)
  const failures = await failuresOf(cluster, 1_000, (i) => client.acquire(`n/${i}`))
  t.same([failures.length, [...new Set(failures)], cluster.time.nowMs], [1_000, ['OVERLOADED'], 10_000])
  t.ok(client.stats().retries < 50, `${client.stats().retries} retries`)
  await cluster.time.until(client.close())
})

t.test('an overload that outlasts a timeout is shed instead of queued, until it ends', async (t) => {
  const cluster = new FakeCluster(1)
  const client = cluster.client({ timeout: '500ms' })
  admitUpTo(cluster, cluster.members[0]!, 20)
  const tookMs: number[] = []
  let longCall: Promise<unknown> = Promise.resolve()
  for (let tick = 0; tick < 250; tick++) {
    const startMs = cluster.time.nowMs
    const served = () => tick >= 150 && tookMs.push(cluster.time.nowMs - startMs)
    for (let i = 0; i < 40; i++) client.get('n').then(served, () => {})
    if (tick === 0) longCall = client.get('n', { timeout: '1m' })
    await cluster.time.advance(10)
  }
  t.ok(tookMs.length >= 0.6 * 100 * 20, `${tookMs.length} served in the last second`)
  t.equal(Math.max(...tookMs), 10, 'none of them waited')
  await t.resolves(cluster.time.until(longCall))
  await cluster.time.advance(3_000)
  t.same(await failuresOf(cluster, 200, () => client.get('n')), [], 'the next burst is queued again')
  await cluster.time.until(client.close())
})

/** Makes each client send one read per 100 ms. Resolves to the times at which each one switched members. */
async function steadyLoad(cluster: FakeCluster, clients: ReturnType<FakeCluster['client']>[], forMs: number) {
  const movesMs = clients.map((): number[] => [])
  const opened = clients.map(() => 1)
  for (let atMs = 0; atMs < forMs; atMs += 100) {
    for (const client of clients) client.get('n').catch(() => {})
    await cluster.time.advance(100)
    for (const [i, client] of clients.entries())
      for (; opened[i]! < client.stats().connections.opened; opened[i]!++) movesMs[i]!.push(atMs)
  }
  await cluster.time.until(Promise.all(clients.map((client) => client.close())))
  return movesMs
}

t.test('clients leave an overloaded member one by one, and spread over the others', async (t) => {
  for (const endpoints of [undefined, [FakeCluster.BALANCER]]) {
    const cluster = new FakeCluster(3)
    const clients = Array.from({ length: 30 }, () => cluster.client({ ...(endpoints && { endpoints }) }))
    await cluster.time.until(Promise.all(clients.map((client) => client.ready())))
    const [busy, ...idle] = cluster.members
    const [initialCount, ...before] = cluster.members.map(({ open }) => open.length)
    const sessions = new Set(busy!.open.map(({ hello }) => hello!.sessionId))
    busy!.refuse('OVERLOADED')
    const done = steadyLoad(cluster, clients, 12_000)
    let after: number[] = []
    cluster.time.after(11_900, () => {
      after = cluster.members.map(({ open }) => open.length)
    })
    const movesMs = (await done).flat()
    t.ok(after[0]! <= (endpoints ? 2 : 0), `${after[0]} of ${initialCount} stayed`)
    // A load balancer can send a client back to the same member, which then closes its older connection.
    const handshakes = busy!.connections.filter(({ hello }) => hello !== null && sessions.has(hello.sessionId))
    const returns = endpoints ? handshakes.length - initialCount! : 0
    t.equal(movesMs.length - returns, initialCount! - after[0]!, 'no other client moves, and none moves twice')
    t.ok(new Set(movesMs).size >= 5, 'at different times')
    t.ok(idle.every((_, i) => after[i + 1]! > before[i]!))
  }
})

t.test('a client leaves a slow member even if its window avoids further rejections', async (t) => {
  const cluster = new FakeCluster(3)
  const client = cluster.client()
  await cluster.time.until(client.ready())
  const slow = cluster.used
  slow.network.latencyMs = () => 100
  for (const member of cluster.members) admitUpTo(cluster, member, 1_000)
  slow.refuse('OVERLOADED')
  cluster.time.after(150, () => admitUpTo(cluster, slow, 1_000))
  const startMs = cluster.time.nowMs
  t.same(await failuresOf(cluster, 5_000, (i) => client.get(`n/${i}`)), [])
  t.ok(cluster.used !== slow && cluster.time.nowMs - startMs < 3_000)
  await cluster.time.until(client.close())
})

t.test('if all members are overloaded, moves become rare', async (t) => {
  const cluster = new FakeCluster(3)
  for (const member of cluster.members) member.refuse('OVERLOADED')
  const movesMs = await steadyLoad(cluster, [cluster.client(), cluster.client()], 60_000)
  for (const ofOne of movesMs) t.ok(ofOne.length >= 1 && ofOne.length <= 4, `${ofOne}`)
})

t.test('if all members respond late, the client neither moves nor retries', async (t) => {
  const cluster = new FakeCluster(3)
  const client = cluster.client()
  await cluster.time.until(client.ready())
  const first = cluster.used
  // The first member is slow enough to look unresponsive; the others are faster, but slow too.
  for (const member of cluster.members) member.network.latencyMs = () => (member === first ? 350 : 150)
  for (let round = 0; round < 5; round++)
    t.same(await failuresOf(cluster, 50, (i) => client.acquire(`${round}/${i}`)), [])
  t.match(client.stats(), { retries: 0, connections: { opened: 1 } })
  await cluster.time.until(client.close({ release: false }))
})

/** Keeps `workers` acquires pending for 3 s against a member that serves 1,000 a second. Returns the latencies. */
async function workerPool(workers: number, timeout: number): Promise<number[]> {
  const cluster = new FakeCluster(1)
  const client = cluster.client({ timeout })
  await cluster.time.until(client.ready())
  admitUpTo(cluster, cluster.used, 10)
  const latenciesMs: number[] = []
  const endMs = cluster.time.nowMs + 3_000
  let next = 0
  const work = async (): Promise<void> => {
    while (cluster.time.nowMs < endMs) {
      const startMs = cluster.time.nowMs
      await client.acquire(`item/${next++}`, { ttl: '1m' })
      latenciesMs.push(cluster.time.nowMs - startMs)
    }
  }
  await cluster.time.until(Promise.all(Array.from({ length: workers }, work)))
  await cluster.time.until(client.close({ release: false }))
  return latenciesMs.sort((a, b) => a - b)
}

t.test('a backlog that drains well within the timeout is served in order', async (t) => {
  for (const workers of [50, 200, 800]) {
    const latenciesMs = await workerPool(workers, 10_000)
    const [medianMs, slowestMs] = [latenciesMs[latenciesMs.length >> 1]!, latenciesMs.at(-1)!]
    t.ok(slowestMs < 2 * medianMs, `${workers} workers: median ${medianMs} ms, slowest ${slowestMs} ms`)
  }
})

t.test('a call goes first if the backlog would take over half of its timeout', async (t) => {
  const cluster = new FakeCluster(1)
  const client = cluster.client({ timeout: '1m' })
  await cluster.time.until(client.ready())
  admitUpTo(cluster, cluster.used, 10)
  const all = Array.from({ length: 3_000 }, (_, i) => client.acquire(`item/${i}`, { ttl: '1m' }))
  await cluster.time.until(all[500]!)
  const order: string[] = []
  const acquire = (timeout: '1m' | '2s') => client.acquire(timeout, { timeout }).then(() => order.push(timeout))
  const last = all.at(-1)!.then(() => order.push('backlog'))
  await cluster.time.until(Promise.all([acquire('1m'), acquire('2s'), last]))
  t.strictSame(order, ['2s', 'backlog', '1m'])
})
