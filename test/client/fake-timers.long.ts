/** The test cluster beside fake timers. test/packaging/programs.soak.ts runs it with the real Jest, Vitest and Sinon. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { createTestCluster } from '@leasehold/client/testing'
import t, { type Test } from '#tap'
import { HANG_MS } from '../support/until.js'
import { VirtualClock } from '../support/virtual-clock.js'

async function runChild(...args: string[]): Promise<unknown> {
  const child = join(import.meta.dirname, 'fake-timers.child.js')
  return JSON.parse((await promisify(execFile)(process.execPath, [child, ...args], { timeout: HANG_MS })).stdout)
}

t.test('fake timers do not change a run, whenever they are installed', async (t) => {
  const real = await runChild()
  t.match(real, { tokens: [1, 2], admitted: [true, false], worker: 'w1', closed: ['CLOSED', 'CLOSED'] })
  for (const fakes of ['frozen', 'node:test'])
    for (const when of ['before', 'after']) t.same(await runChild(fakes, when), real, `${fakes}, ${when} the import`)
})

t.test('real immediates still run in order with the tasks of the cluster', async (t) => {
  const cluster = await createTestCluster()
  t.teardown(() => cluster.close())
  const order: number[] = []
  cluster.time.soon(() => order.push(1))
  setImmediate(() => order.push(2))
  cluster.time.soon(() => order.push(3))
  await cluster.advance(0)
  t.same(order, [1, 2, 3])
})

async function withFakeTimers(t: Test) {
  const timers = new VirtualClock()
  const cluster = await createTestCluster({ advanceTimers: (ms) => timers.advance(ms) })
  t.teardown(() => cluster.close())
  const sleep = (ms: number) => new Promise<void>((resolve) => timers.after(ms, resolve))
  return { cluster, timers, sleep }
}

t.test('advanceTimers gets all the simulated time, also in fractions and while the member is stopped', async (t) => {
  const { cluster, timers, sleep } = await withFakeTimers(t)
  const [fakeMs, simulatedMs] = [timers.monotonicMs(), cluster.time.nowMs]
  for (const ms of [0, 1, 0.5, 0.5, 9, 1_005]) await cluster.advance(ms)
  t.equal(timers.monotonicMs() - fakeMs, 1_016)
  await cluster.stop()
  await cluster.until(sleep(5_000))
  const lateMs = cluster.time.nowMs - simulatedMs - 6_016
  t.ok(lateMs >= 0 && lateMs <= 10, `${lateMs} ms late`)
})

t.test('work that sleeps on fake timers keeps its lease if it renews, and loses it otherwise', async (t) => {
  const { cluster, sleep } = await withFakeTimers(t)
  const client = cluster.client()
  const lease = await cluster.until(client.acquire('idle', { ttl: '10s' }))
  const work = client.withLease('busy', { ttl: '10s', renewFor: '1m' }, async (held) => {
    await sleep(30_000)
    return held.remainingMs() > 0
  })
  t.same([await cluster.until(work), lease.remainingMs()], [true, 0])
})

t.test('a closed cluster leaves the fake timers alone', async (t) => {
  const { cluster, timers } = await withFakeTimers(t)
  await cluster.close()
  const closedMs = timers.monotonicMs()
  await cluster.advance(100)
  t.equal(timers.monotonicMs(), closedMs)
})

t.test('advanceTimers must be a synchronous function', async (t) => {
  await t.rejects(createTestCluster({ advanceTimers: true as never }), { message: /must be a function.*not true/ })
  let isAsync = true
  const cluster = await createTestCluster({ advanceTimers: () => isAsync && Promise.resolve() })
  await t.rejects(cluster.advance(100), { name: 'TypeError', message: /returned a promise/ })
  isAsync = false
  await cluster.close()
})
