/** How partitions move as workers join, leave, crash and change their count. */
import { testFleet, validLeases } from './fleet.js'

const evenShares = (count: number, workers: number): number[] =>
  Array.from({ length: workers }, (_, rank) => Math.floor(count / workers) + (rank < count % workers ? 1 : 0))

for (const [count, most] of [
  [1, 3],
  [3, 5],
  [16, 10],
  [1_000, 2],
] as const) {
  testFleet(`each join and exit moves the fewest of ${count} partitions, within 2 s`, async (t, fleet, cluster) => {
    for (let size = 1; size <= most; size++) {
      const before = fleet.tenures
      fleet.add({ count })
      await cluster.advance(2_000)
      t.strictSame(fleet.shares, evenShares(count, size))
      t.equal(fleet.tenures - before, Math.floor(count / size))
    }
    for (const [at, worker] of fleet.workers.slice(0, -1).entries()) {
      const expected = fleet.tenures + validLeases(worker).length
      worker.stop()
      await cluster.advance(2_000)
      t.strictSame(fleet.shares.slice(at + 1), evenShares(count, most - at - 1))
      t.strictSame([worker.outcome, fleet.tenures], ['resolved', expected])
    }
    t.strictSame(fleet.errors, [])
  })
}

for (const ttl of [100, 10_000, 60_000]) {
  testFleet(`a crashed worker's partitions run again within a TTL of ${ttl} ms plus 2 s`, async (t, fleet, cluster) => {
    await fleet.start(3, { count: 16, ttl })
    const before = fleet.tenures
    fleet.workers[1]!.machine.kill()
    await cluster.advance(ttl + 2_000)
    t.strictSame([fleet.shares, fleet.tenures - before], [[8, 0, 8], 5])
  })
}

testFleet('a restart of the server and an outage of half the TTL move nothing', async (t, fleet, cluster) => {
  await fleet.start(3, { count: 16 })
  const before = fleet.tenures
  await cluster.restart()
  await cluster.advance(15_000)
  cluster.partition()
  t.equal((await fleet.runningDuring(5_000)).length, 16)
  cluster.heal()
  await cluster.advance(15_000)
  t.strictSame([fleet.shares, fleet.tenures, fleet.errors], [[6, 5, 5], before, []])
})

testFleet(
  'the work stops in a long outage, which is reported once, and resumes after it',
  async (t, fleet, cluster) => {
    await fleet.start(2, { count: 4 })
    await cluster.stop()
    await cluster.advance(10_000)
    t.strictSame(await fleet.runningDuring(120_000), [])
    await cluster.start()
    await cluster.advance(20_000)
    t.strictSame(fleet.shares, [2, 2])
    t.strictSame(
      fleet.workers[0]!.errors.map(({ partition }) => partition === null),
      [false, false, true],
    )
  },
)

testFleet('a paused worker loses its partitions, and gets a share again when it resumes', async (t, fleet, cluster) => {
  await fleet.start(2, { count: 4 }, () => fleet.sleep(200).then(() => 'again'))
  fleet.workers[0]!.machine.stall(20_000)
  await cluster.advance(12_000)
  t.strictSame(fleet.shares, [0, 4])
  await cluster.advance(11_000)
  t.strictSame(fleet.shares, [2, 2])
})

for (const [from, to] of [
  [4, 8],
  [8, 4],
  [1, 2],
  [2, 1],
] as const) {
  testFleet(
    `a rolling deploy from ${from} to ${to} partitions waits for the last old round`,
    async (t, fleet, cluster) => {
      await fleet.start(2, { count: from }, (partition) =>
        fleet.sleep(partition === 0 ? 2_000 : 300).then(() => 'again'),
      )
      await fleet.start(1, { count: to })
      t.strictSame(fleet.errors, [
        `this worker stands by: its count is ${to}, and it starts once older workers with ${from} have left`,
      ])
      fleet.workers[0]!.stop()
      await fleet.start(1, { count: to })
      t.strictSame(fleet.shares, [0, from, 0, 0])
      fleet.workers[1]!.stop()
      await cluster.advance(4_000)
      t.strictSame(fleet.shares, [0, 0, ...evenShares(to, 2)])
    },
  )
}

testFleet('a holder with another count stops the work, whenever its grant arrives', async (t, fleet, cluster) => {
  const other = cluster.client()
  await cluster.until(other.ready())
  cluster.network.latencyMs = () => 1
  const outcomes = new Set<boolean>()
  for (let delayMs = 0; delayMs < 40; delayMs++) {
    // A member that acquires nothing leaves free slots for the other holder.
    const idle = await cluster.until(other.acquire('orders/workers', { slots: 1_000, meta: '{"count":4}' }))
    const worker = fleet.add({ count: 4 })
    await cluster.advance(delayMs)
    const foreign = await cluster.until(other.acquire('orders', { slots: 8 }))
    await cluster.advance(700)
    t.strictSame(
      [...worker.leases].filter(({ token }) => token > foreign.token),
      [],
    )
    outcomes.add(worker.leases.size > 0)
    worker.stop()
    await cluster.until(Promise.all([foreign.release(), idle.release(), fleet.sleep(100)]))
  }
  t.equal(outcomes.size, 2, 'the grant came both before and after those of the worker')
})

testFleet('the group recovers from revocations, and ignores holders that are no workers', async (t, fleet, cluster) => {
  const operator = cluster.client()
  for (const meta of [undefined, 'null', 'text', '{"count":0}'])
    await cluster.until(operator.acquire('orders/workers', { slots: 1_000, ttl: '1h', meta }))
  await fleet.start(2, { count: 4 })
  t.strictSame(fleet.shares, [2, 2])
  for (const name of ['orders', 'orders/workers']) {
    await cluster.until(operator.revoke(name))
    await cluster.advance(3_000)
    t.strictSame(fleet.shares, [2, 2])
  }
})

testFleet('a worker stands by while the group is full', async (t, fleet, cluster) => {
  const other = cluster.client()
  await cluster.until(
    Promise.all(Array.from({ length: 1_000 }, () => other.acquire('orders/workers', { slots: 1_000 }))),
  )
  await fleet.start(1, { count: 2 })
  t.strictSame(fleet.errors, ['this worker stands by: orders/workers has the maximum of 1000 workers'])
  await cluster.advance(25_000)
  t.strictSame(fleet.shares, [2])
})
