/** `renewFor` and `wait: Infinity` over hours and days, and through failovers, in virtual time. */
import type { TestTime } from '@leasehold/client/testing'
import { OP } from '@leasehold/protocol'
import t from '#tap'
import { pause, startServing } from '../../support/memory-cluster.js'
import { claim, failure } from '../support/assertions.js'
import { error, FakeWorld } from '../support/fake.js'

const MINUTE_MS = 60_000
const DAY_MS = 86_400_000
const FOREVER = Number.POSITIVE_INFINITY
const sleep = (time: TestTime, ms: number) => new Promise<void>((resolve) => time.after(ms, resolve))

t.test('renewFor holds for days at the largest TTL, and counts the time that the machine slept', async (t) => {
  const world = new FakeWorld()
  const { time, machine } = world
  world.answer = (request) => (request.op === OP.release ? error('LEASE_LOST', 1, 'expired') : world.obliging(request))
  let signal!: AbortSignal
  const work = world.client().withLease('n', { ttl: '1d', renewFor: '3d' }, (_, given) => {
    signal = given
    return sleep(time, 5 * DAY_MS)
  })
  const lost = failure(work)
  /** Simulating every timer of five days would take minutes, so the process runs for 2 s in each hour. */
  const runUntil = async (days: number) => {
    while (time.nowMs < days * DAY_MS) {
      if (world.got(OP.renew).length === 2 && time.nowMs < DAY_MS) machine.sleep(3_598_000)
      else machine.stall(3_598_000)
      await time.advance(3_600_000)
    }
  }
  await time.advance(1_000)
  await runUntil(2.95)
  t.equal(signal.aborted, false)
  await runUntil(3.4)
  t.match(signal.reason, { message: /longer than renewFor/ })
  await runUntil(5.1)
  t.match(await time.until(lost), { reason: 'expired', message: /longer than renewFor/ })
  const days = world.got(OP.renew).map(({ atMs }) => atMs / DAY_MS)
  t.ok(days.length >= 6 && days.length <= 9 && days.every((day) => day < 3), days.join())
})

t.test('a failover costs neither a lease under renewFor nor a place in the queue', async (t) => {
  for (const fault of ['crash', 'pause'] as const) {
    // The fault strikes early in the renewal cycle, or just before a renewal.
    for (const afterMs of [0, 2_850]) {
      const cluster = await startServing(t)
      const order: string[] = []
      const work = cluster.client().withLease('n', { renewFor: '1m' }, async (_, signal) => {
        await sleep(cluster.time, 16_000)
        order.push(signal.aborted ? 'aborted' : 'holder')
      })
      const waiters: Promise<unknown>[] = []
      for (const name of ['a', 'b', 'c']) {
        await cluster.advance(100)
        waiters.push(cluster.client().withLease('n', { wait: FOREVER }, () => order.push(name)))
      }
      await cluster.advance(100 + afterMs)
      if (fault === 'crash') cluster.leader.kill()
      else pause(cluster, cluster.leader, 12_000)
      await cluster.until(Promise.all([work, ...waiters]))
      t.same(order, ['holder', 'a', 'b', 'c'], `${fault} after ${afterMs} ms`)
      await cluster.close()
    }
  }
})

claim('unlimited waits keep their order beyond an hour, and through a long outage', async (t, cluster) => {
  const held = await cluster.until(cluster.client().acquire('n', { ttl: '1d' }))
  const order: string[] = []
  const client = cluster.client()
  const lead = async () => {
    order.push('lead')
    return 'stop' as const
  }
  const calls: Promise<unknown>[] = []
  // Queuing again every hour would put each behind the last one.
  for (const start of [
    () => client.withLease('n', { wait: FOREVER }, () => order.push('withLease')),
    () => client.withLeases(['m', 'n'], { wait: FOREVER, ttl: '5m' }, () => order.push('withLeases')),
    () => client.lead('n', {}, lead),
  ]) {
    calls.push(start())
    await cluster.advance(1_000)
  }
  await cluster.advance(10 * MINUTE_MS)
  calls.push(client.withLease('n', { wait: '1h' }, () => order.push('limited')))
  await cluster.advance(51 * MINUTE_MS)
  await cluster.until(Promise.all([held.release(), ...calls]))
  t.same(order.splice(0), ['withLease', 'withLeases', 'lead', 'limited'])

  const again = await cluster.until(client.acquire('n', { ttl: '1d' }))
  for (const name of ['a', 'b', 'c']) {
    calls.push(cluster.client().withLease('n', { wait: FOREVER }, () => order.push(name)))
    await cluster.advance(1_000)
  }
  calls.push(client.withLeases(['m', 'n'], { wait: FOREVER }, () => order.push('group')))
  await cluster.advance(1_000)
  await cluster.stop()
  await cluster.advance(70 * MINUTE_MS)
  await cluster.start()
  await cluster.advance(MINUTE_MS)
  await cluster.until(Promise.all([again.release(), ...calls]))
  t.same(order, ['a', 'b', 'c', 'group'])
})
