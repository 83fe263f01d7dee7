/** A take at a follower waits only for messages, never for a timer, and concurrent takes still share them. */
import { TAKE, type TakeRequest } from '@leasehold/protocol'
import { decodeKeyMessage, KEY_MESSAGE } from '#server/quota/keyed/messages.js'
import t from '#tap'
import { LATENCY_MS } from '../replica/support/network.js'
import { Allowances, Caller } from './allowances/fixture.js'
import { QuotaCluster } from './keyed/fixture.js'

const RATE = { tokens: 1_000, perMs: 1_000, burst: 1_000 }

t.test('a lone take costs its round trips, and no timer', async (t) => {
  const fixture = await Allowances.of(3, { bandwidths: [RATE] })
  const { cluster, services, leader, follower } = fixture
  t.teardown(() => cluster.close())
  await fixture.set({ allowances: ['100/day'] }, 'allowance')
  await fixture.set({ bandwidths: [RATE], allowances: ['100/day'] }, 'both')
  for (const name of ['first', 'second', 'queued']) await fixture.set({ bandwidths: [RATE], perKey: false }, name)
  const roundTrips = async (at: number, quota: string, key: string | null, more: Partial<TakeRequest> = {}) => {
    const [caller, startMs] = [new Caller(), cluster.time.nowMs]
    const request = { mode: TAKE.all, items: [{ quota, key, cost: 1 }], ...more }
    services[at]!.take(request, caller, 1, 1, Number.POSITIVE_INFINITY)
    await cluster.waitFor('it is answered', () => caller.result !== null, 100, 0.25)
    t.match(caller.outcome, /^took/)
    const elapsedMs = cluster.time.nowMs - startMs
    await cluster.advance(50)
    return elapsedMs / (2 * LATENCY_MS)
  }
  t.equal(await roundTrips(follower, 'q', 'k'), 1, 'per key')
  t.equal(await roundTrips(follower, 'q', 'k', { mode: TAKE.peek }), 1, 'a peek')
  t.equal(await roundTrips(follower, 'q', 'k', { waitMs: 1_000 }), 1, 'per key, willing to wait')
  t.equal(await roundTrips(follower, 'allowance', 'k'), 2, 'an allowance: to the leader, and from there to a quorum')
  t.equal(await roundTrips(follower, 'both', 'k'), 3, 'a rate, and then an allowance')
  t.equal(await roundTrips(leader, 'first', null), 1, 'a first draw at the leader')
  t.equal(await roundTrips(follower, 'second', null), 2, 'a first draw, although another member drew recently')
  t.equal(await roundTrips(3 - leader - follower, 'queued', null, { waitMs: 1_000 }), 2, 'a first draw of a queue')
})

t.test('takes of one iteration share a request, and so do those that arrive while it is in flight', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  const takeMany = (prefix: string) => Array.from({ length: 20 }, (_, n) => cluster.take(1, [['q', `${prefix}${n}`]]))
  const startMs = cluster.nowMs
  const calls = []
  for (const prefix of ['a', 'b', 'c']) {
    calls.push(...takeMany(prefix))
    cluster.clock.advance(0.5)
  }
  cluster.clock.advance(10)
  t.strictSame(
    calls.map(({ outcome }) => outcome!.atMs - startMs),
    [...Array(20).fill(2), ...Array(40).fill(4)],
  )
  t.equal(cluster.sent.filter(({ bytes }) => decodeKeyMessage(bytes).kind === KEY_MESSAGE.request).length, 2)
})

t.test('a draw waits for rivals only if tokens are scarce', async (t) => {
  const drawsAtOnce = (available: number): number => {
    const cluster = new QuotaCluster()
    cluster.set('q', { bandwidths: [RATE] })
    cluster.replicas[1]!.setAvailable('q', available)
    cluster.take(1, [['q', null, 2]])
    cluster.clock.runSoon()
    return cluster.draws
  }
  t.strictSame([32, 31].map(drawsAtOnce), [1, 0])
})

t.test('takes that wait for a key cause no draw', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.set('shared', { bandwidths: [RATE] })
  cluster.replicas[1]!.setAvailable('shared', 1_000)
  cluster.take(1, [['shared', null]])
  cluster.take(1, [['q', 'k']])
  cluster.clock.runSoon()
  cluster.replicas[1]!.completeDraw({ shared: 10 })
  cluster.clock.advance(5)
  t.equal(cluster.draws, 1)
})
