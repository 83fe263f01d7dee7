/** A client that keeps acquiring leases moves to the leader, if that costs nothing. */
import type { Client, ClientOptions } from '@leasehold/client'
import { OP } from '@leasehold/protocol'
import t from '#tap'
import type { FakeMember } from '../support/fake.js'
import { FakeCluster } from '../support/fake-cluster.js'

const ROUND_TRIP_MS = 2

/** A client that is connected to a follower. */
class World {
  readonly cluster = new FakeCluster(3)
  readonly time = this.cluster.time
  readonly client: Client
  readonly follower: FakeMember
  readonly leader: FakeMember
  readonly other: FakeMember
  /** The duration of each acquire. */
  readonly tookMs = new Set<number>()
  #names = 0

  static async start(options: Partial<ClientOptions> = {}, advertised?: string): Promise<World> {
    const twin = new FakeCluster(3)
    await twin.time.until(twin.client().ready())
    const world = new World(twin.members.indexOf(twin.used), options)
    world.elect(advertised ?? world.leader.url)
    await world.time.until(world.client.ready())
    return world
  }

  constructor(first: number, options: Partial<ClientOptions>) {
    const { members } = this.cluster
    for (const { network } of members) network.latencyMs = () => ROUND_TRIP_MS / 2
    this.follower = members[first]!
    this.leader = members[(first + 1) % 3]!
    this.other = members[(first + 2) % 3]!
    this.client = this.cluster.client(options)
  }

  elect(url: string | null): void {
    for (const member of this.cluster.members) member.leaderUrl = url
  }

  /** Acquires a lease every `everyMs`. */
  async work(forMs: number, everyMs = 250): Promise<void> {
    for (const endMs = this.time.nowMs + forMs; this.time.nowMs < endMs; await this.time.advance(everyMs)) {
      const startMs = this.time.nowMs
      await this.time.until(this.client.acquire(`n/${this.#names++}`))
      this.tookMs.add(this.time.nowMs - startMs)
    }
  }

  get connections(): number[] {
    return [this.follower, this.leader, this.other].map(({ open }) => open.length)
  }
}

t.test('the client moves within seconds, and no call is delayed or resent', async (t) => {
  const world = await World.start({ retries: false })
  const lease = await world.time.until(world.client.acquire('held', { ttl: '10s' }))
  await world.work(900)
  t.equal(world.cluster.dials, 1, 'a short-lived client does not search')
  await world.work(1_500, 1)
  t.strictSame(world.connections, [0, 1, 0])
  t.strictSame([...world.tookMs], [ROUND_TRIP_MS])
  t.ok(world.leader.got(OP.acquire).every(({ attempt }) => attempt === 1))
  await world.time.until(lease.renew())
  const [asked, used] = world.leader.connections.map(({ hello }) => hello!.sessionId)
  t.equal(used, world.follower.connections[0]!.hello!.sessionId)
  t.not(asked, used, 'asking must not close the session at that member')
  await world.work(280_000, 10_000)
  t.equal(world.cluster.dials, 3)
})

t.test('the client does not move while a call is pending', async (t) => {
  const world = await World.start({ attemptTimeout: '1m', timeout: '1m' })
  const { follower, cluster } = world
  follower.answer = (request) => (request.op === OP.get ? null : cluster.state.execute(request))
  world.client.get('slow').catch(() => {})
  await world.work(4_000)
  t.strictSame([world.connections, world.leader.dials], [[1, 0, 0], 2], 'the spare connection is closed')
})

t.test('these clients never dial another member', async (t) => {
  const cases: Record<string, () => Promise<World>> = {
    'opted out': () => World.start({ preferLeader: false }),
    'the leader is not a configured endpoint': () => World.start({}, 'http://stranger.test'),
    'one endpoint': () => World.start({ endpoints: [FakeCluster.BALANCER] }),
    'an open watch': async () => {
      const world = await World.start()
      void world.client.watch().next()
      return world
    },
    'a queued acquire': async () => {
      const world = await World.start()
      world.cluster.state.hold('held')
      void world.client.acquire('held', { wait: '1h' })
      return world
    },
    'a quota': async () => {
      const world = await World.start()
      await world.time.until(world.client.admit('api', 'key').catch(() => {}))
      return world
    },
  }
  for (const [name, start] of Object.entries(cases)) {
    const world = await start()
    await world.work(30_000, 2_000)
    t.equal(world.cluster.dials, 1, name)
  }
})

t.test('a leader that cannot be used costs no call anything, and is tried less and less often', async (t) => {
  const faults: Record<string, (leader: FakeMember) => unknown> = {
    'refuses connections': (leader) => leader.kill(),
    'is silent': (leader) => leader.freeze(),
    'is draining': (leader) => Object.assign(leader, { greet: (one) => one.refuse('SHUTTING_DOWN') } as FakeMember),
    'rejects the key': (leader) =>
      Object.assign(leader, { greet: (one) => one.refuse('UNAUTHENTICATED') } as FakeMember),
    'belongs to another cluster': (leader) => Object.assign(leader, { clusterId: 'c2' }),
    'names an unknown leader': (leader) => Object.assign(leader, { leaderUrl: 'http://stranger.test' }),
  }
  for (const [name, fault] of Object.entries(faults)) {
    const world = await World.start()
    fault(world.leader)
    await world.work(150_000, 3_000)
    t.strictSame([world.cluster.used, [...world.tookMs]], [world.follower, [ROUND_TRIP_MS]], name)
    t.ok(world.leader.dials >= 2 && world.leader.dials <= 5, `${world.leader.dials} dials`)
  }
})

t.test('a search does not delay a failover', async (t) => {
  const world = await World.start()
  world.leader.freeze()
  world.elect(null)
  while (world.leader.dials === 0) await world.work(1, 100)
  world.leader.kill()
  world.follower.kill()
  await world.work(1)
  t.equal(world.cluster.used, world.other)
  t.ok(Math.max(...world.tookMs) < 100)
})

t.test('after a failover, and after a change of leader without one, the client finds the new leader', async (t) => {
  const world = await World.start()
  await world.work(3_000)
  world.leader.kill()
  await world.work(4_000)
  const next = world.cluster.used === world.other ? world.follower : world.other
  world.elect(next.url)
  await world.work(7_000)
  t.equal(world.cluster.used, next)
  world.leader.listening = true
  world.elect(world.leader.url)
  await world.work(620_000, 20_000)
  t.equal(world.cluster.used, world.leader)
})

t.test('a client that left an overloaded leader stays away for a minute', async (t) => {
  const world = await World.start()
  await world.work(3_000)
  world.leader.refuse('OVERLOADED')
  while (world.leader.open.length > 0) await world.work(1).catch(() => world.time.advance(100))
  world.leader.serve()
  await world.work(55_000, 2_500)
  t.not(world.cluster.used, world.leader)
  await world.work(70_000, 2_500)
  t.equal(world.cluster.used, world.leader)
})

t.test('clients move at different times', async (t) => {
  const cluster = new FakeCluster(3)
  const [leader] = cluster.members as [FakeMember]
  for (const member of cluster.members) member.leaderUrl = leader.url
  const clients = Array.from({ length: 24 }, () => cluster.client())
  const moved: number[] = []
  for (let round = 0; round < 12; round++) {
    const before = leader.open.length
    await cluster.time.until(Promise.all(clients.map((client, i) => client.acquire(`n/${round}/${i}`))))
    await cluster.time.advance(200)
    if (round > 0) moved.push(leader.open.length - before)
  }
  t.equal(leader.open.length, clients.length)
  t.ok(Math.max(...moved) <= 8, `${moved}`)
})

t.test('a failover avoids a leader whose handshake has timed out, however long ago', async (t) => {
  const world = await World.start()
  world.leader.freeze()
  await world.work(4_000)
  await world.time.advance(60_000)
  t.equal(world.leader.dials, 1)
  world.follower.kill()
  await world.work(1)
  t.strictSame([world.leader.dials, world.other.open.length], [1, 1])

  world.leader.freeze(false)
  world.other.kill()
  await world.work(1)
  t.equal(world.leader.got(OP.acquire).length, 1, 'it is still used if no other member is left')
})

t.test('the client moves only if the path to the leader is not slower', async (t) => {
  for (const [followerMs, leaderMs, connections] of [
    [2, 200, [1, 0, 0]],
    [2, 20, [0, 1, 0]],
    [200, 150, [0, 1, 0]],
  ] as const) {
    const world = await World.start()
    world.follower.network.latencyMs = () => followerMs / 2
    world.leader.network.latencyMs = () => leaderMs / 2
    await world.work(30_000, 500)
    await world.time.advance(2_000)
    t.strictSame(world.connections, connections, `${followerMs} ms to the follower, ${leaderMs} ms to the leader`)
  }
})
