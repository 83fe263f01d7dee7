/** Seeded sweeps of takes that wait for one key: costs from 1 to the burst, at every member, with cancellations. */
import type { LeaseholdError } from '@leasehold/client'
import { SeededRandom } from '@leasehold/client/testing'
import { CHANNEL } from '@leasehold/server/ports'
import t, { type Test } from '#tap'
import { scaled } from '../../../support/effort.js'
import type { MemoryCluster, PeerNetwork } from '../../../support/memory-cluster.js'
import { onModel } from '../../log/external/support/cluster.js'
import { Fleet, perSecond } from '../fleet.js'

const LIMITS = [
  [0.5, 1],
  [50, 1],
  [10, 5],
  [100, 20],
  [1_000, 100],
  [20_000, 5_000],
] as const

interface Served {
  readonly cost: number
  readonly startMs: number
  readonly endMs: number
}

interface Run {
  readonly seed: number
  /** The members that callers use. */
  readonly members: readonly number[]
  /** The longest time from the leader's charge to the caller, or back. */
  readonly delayMs: number
  /** Called halfway. */
  readonly failover?: () => void
}

/** Nine callers take in a loop for about five rounds: Node.js clients, plain HTTP requests, and HTTP polls. */
async function sweep(t: Test, fleet: Fleet<MemoryCluster<PeerNetwork>>, run: Run): Promise<void> {
  const { seed, members, delayMs, failover } = run
  const random = new SeededRandom(seed)
  const [rate, burst] = LIMITS[seed % LIMITS.length]!
  await fleet.set('q', { perKey: true, bandwidths: [perSecond(rate, burst)] })
  await fleet.run(200)
  const roundMs = (9_000 * (1 + burst)) / 2 / rate
  const [beginMs, untilMs] = [fleet.nowMs, fleet.nowMs + (rate < 1 ? 2 : 5) * roundMs]
  const served: Served[] = []
  const failures = new Set<string>()
  const caller = async (index: number) => {
    const member = members[Math.floor(index / 3) % members.length]!
    const quota = fleet.client(member).quota('q')
    const http = { caller: `c${index}`, members: [member], key: 'k', pollMs: index % 3 === 1 ? 1_000 : undefined }
    while (fleet.nowMs < untilMs) {
      const [startMs, controller] = [fleet.nowMs, new AbortController()]
      const { signal } = controller
      const cost = [1, burst][Math.floor(random.next() * 4)] ?? Math.ceil(random.next() * burst)
      if (random.next() < 0.3) void fleet.sleep(random.next() * roundMs).then(() => controller.abort())
      const outcome = await (index % 3 === 0
        ? fleet.take(quota, cost, { key: 'k', timeout: '1h', signal }).catch(({ code }: LeaseholdError) => code)
        : fleet.httpTake('q', { ...http, cost, signal }))
      if (typeof outcome !== 'string') served.push({ cost, startMs, endMs: fleet.nowMs })
      else if (outcome !== 'ABORTED' && !(failover && outcome === 'NO_QUORUM')) failures.add(outcome)
    }
  }
  if (failover) void fleet.sleep((untilMs - beginMs) / 2).then(failover)
  await fleet.until(Promise.all(Array.from({ length: 9 }, (_, index) => caller(index))), 10 * roundMs + 20_000)

  t.strictSame([...failures], [], 'every take that was not canceled is served')
  fleet.assertBound(t, (failover ? burst : 0) + (rate * delayMs) / 1_000)
  if (failover || delayMs > 100) return
  // A client needs two requests to join the queue.
  const overtakes = (late: Served, early: Served) =>
    late.startMs > early.startMs + 5 * delayMs && late.endMs < early.endMs - 2 * delayMs
  t.strictSame(
    served.filter((late) => served.some((early) => overtakes(late, early))),
    [],
    'in order',
  )
  const tokens = served.reduce((sum, { cost, endMs }) => sum + (endMs <= untilMs ? cost : 0), 0)
  const expected = (0.95 * rate * (untilMs - beginMs)) / 1_000
  t.ok(tokens >= expected, `${tokens} tokens; at least ${Math.round(expected)}`)
}

const followersOf = ({ members, followers }: MemoryCluster<PeerNetwork>) => followers.map((one) => members.indexOf(one))

for (let seed = 1; seed <= scaled(18, 6); seed++) {
  t.test(`one leader, seed ${seed}`, async (t) => {
    await sweep(t, await Fleet.of(seed > 12 ? 1 : 3, { seed }), { seed, members: [0, 1, 2], delayMs: 1 })
  })
}

for (let seed = 1; seed <= scaled(6, 2); seed++) {
  t.test(`the leader is killed or cut off, seed ${seed}`, async (t) => {
    const fleet = await Fleet.of(3, { seed })
    const { leader } = fleet.cluster
    const failover = () => (seed % 2 === 0 ? leader.kill() : leader.isolate())
    await sweep(t, fleet, { seed, members: followersOf(fleet.cluster), delayMs: 1, failover })
  })

  t.test(`lost and repeated messages, seed ${seed}`, async (t) => {
    const fleet = await Fleet.of(3, { seed })
    const { network, random, time } = fleet.cluster
    network.swallow = (sent) => {
      if (sent.channel !== CHANNEL.forward) return false
      if (random.next() < 0.1) time.after(2, () => network.deliver(sent))
      return random.next() < 0.05
    }
    await sweep(t, fleet, { seed, members: [0, 1, 2], delayMs: 500 })
  })
}

for (const seed of [2, 3]) {
  t.test(`on etcd, ${seed === 2 ? 'with' : 'without'} a failover`, async (t) => {
    const cluster = await onModel(t, 3)
    const { leader } = cluster
    const fault = seed === 2 ? { members: followersOf(cluster), failover: () => leader.kill() } : { members: [0, 1, 2] }
    await sweep(t, new Fleet(await cluster.serve()), { seed, delayMs: 20, ...fault })
  })
}
