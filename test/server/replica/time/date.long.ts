/** On both engines, every ready member knows the true date although one wall clock is wrong by a year. */
import t, { type Test } from '#tap'
import { raftEngine } from '../../../support/memory-member.js'
import { EngineCluster } from '../../log/external/support/cluster.js'
import type { Member } from '../../log/external/support/member.js'

const YEAR_MS = 365 * 86_400_000
const ENGINES = {
  Raft: () => new EngineCluster({ engine: raftEngine(3) }),
  etcd: () => new EngineCluster(),
}

/** Checks the members' dates at every step. `errors` has what was found, and must stay empty. */
function watch(t: Test, cluster: EngineCluster) {
  const watched = { errors: new Set<string>(), hasFloor: false, checks: 0 }
  const check = (): void => {
    const trueMs = cluster.clock.wallMs()
    for (const { name, replica } of cluster.members.filter(({ ready }) => ready)) {
      const dateMs = replica.dateMs(watched.hasFloor ? trueMs - 60_000 : null)
      if (dateMs === null || Math.abs(dateMs - trueMs) > 1_000)
        watched.errors.add(`${name}: ${dateMs && Math.round((dateMs - trueMs) / YEAR_MS)}`)
      watched.checks++
    }
  }
  cluster.clock.every(10, check)
  t.teardown(() => cluster.close())
  return watched
}

for (const [engine, create] of Object.entries(ENGINES)) {
  t.test(`${engine}: with correct clocks, a ready member needs no floor`, async (t) => {
    const cluster = create()
    const watched = watch(t, cluster)
    await cluster.start(3)
    for (const member of cluster.members) {
      await member.stop()
      await member.start()
    }
    for (const member of cluster.members) member.kill()
    for (const member of cluster.members) member.launch()
    await cluster.settled()
    await cluster.advance(100)
    t.same([...watched.errors], [])
    t.ok(watched.checks > 0)
  })

  const firstMs = engine === 'Raft' ? YEAR_MS : -YEAR_MS
  for (const [role, wrongMs] of [
    ['leader', firstMs],
    ['follower', -firstMs],
  ] as const) {
    t.test(`${engine}: the clock of a ${role} is a year ${wrongMs > 0 ? 'ahead' : 'behind'}`, async (t) => {
      const cluster = create()
      const watched = watch(t, cluster)
      await cluster.start(3)
      await cluster.advance(1_000)
      const wrong = role === 'leader' ? cluster.leader : cluster.followers[0]
      const launch = (member: Member): void => member.launch().clock.shiftWall(member === wrong ? wrongMs : 0)
      wrong.clock.shiftWall(wrongMs)
      await cluster.advance(2_500)
      t.same(
        cluster.members.map((member) => member.logged('clock differs from the other members')),
        cluster.members.map((member) => Number(member === wrong)),
      )
      const other = cluster.members.find((member) => member !== wrong)!
      for (const member of [wrong, other]) {
        member.isolate()
        await cluster.advance(1_500)
        cluster.network.heal()
        await cluster.settled()
        member.freeze(2_000)
        await cluster.advance(2_500)
        member.kill()
        await cluster.advance(4_000)
        launch(member)
        await cluster.settled()
        await cluster.advance(1_000)
      }
      t.same([...watched.errors], [], 'through partitions, pauses and kills, without a floor')

      watched.hasFloor = true
      for (const member of cluster.members) member.kill()
      for (const member of cluster.members) if (member !== other) launch(member)
      await cluster.settled()
      await cluster.advance(1_000)
      launch(other)
      await cluster.settled()
      t.same([...watched.errors], [], 'through a restart of every member, of which one is late')
    })
  }
}

t.test('etcd: a member that serves alone stays ready, and keeps its date, until a new member connects', async (t) => {
  const cluster = new EngineCluster()
  t.teardown(() => cluster.close())
  await cluster.start(1)
  const { name, replica } = cluster.leader
  const joiner = cluster.add()
  cluster.network.partition(name, joiner.name)
  joiner.launch()
  await cluster.waitFor('it has joined', () => replica.state.configuration!.voters.length === 2)
  t.strictSame([replica.status.peerApplied.size, replica.unreadyCause], [0, null])
  t.equal(replica.dateMs(null), Math.floor(cluster.clock.wallMs()))
})
