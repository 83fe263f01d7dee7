/** Endpoints that belong to another etcd, and stale reads, on the model. Neither may fork or halt a healthy cluster. */
import t from '#tap'
import type { EtcdModel, SavedEtcd } from './model/index.js'
import { type EngineCluster, KEYS, onModel } from './support/cluster.js'
import { FREQUENT_SNAPSHOTS } from './support/engines.js'
import { acquireMany, type Member } from './support/member.js'
import { restoredFrom } from './support/restore.js'

/** Longer than all endpoints must agree before a member gives up. */
const LONG_MS = 8_000

function copyOf(cluster: EngineCluster, clusterId: string): EtcdModel {
  const copy = cluster.createEtcd(clusterId)
  copy.restore(cluster.etcd.save())
  return copy
}

const STRAYS: Record<string, (cluster: EngineCluster) => EtcdModel> = {
  'an empty etcd': (cluster) => cluster.createEtcd('beef'),
  'an empty etcd with the same id': (cluster) => cluster.createEtcd(cluster.etcd.clusterId),
  'a restored copy': (cluster) => copyOf(cluster, 'beef'),
}

const reasonsOf = (member: Member, event: string): unknown[] =>
  member.telemetry.logs.filter((line) => line.event === event).map(({ fields }) => fields.reason)

for (const [what, create] of Object.entries(STRAYS))
  t.test(`${what} among the endpoints is skipped, and nothing is written to it`, async (t) => {
    const cluster = await onModel(t, 1, { compact: true, limits: { compactMs: 100, compactRevisionsMin: 1 } })
    const first = cluster.leader
    await first.acquire('held')
    await first.stop()
    const stray = create(cluster)
    const before = [stray.revision, stray.compactedRevision]
    for (const position of [2, 1, 0]) {
      cluster.nodes = [cluster.etcd, cluster.etcd].toSpliced(position, 0, stray)
      first.kill()
      await first.start()
      await cluster.add().start()
      const { term } = cluster.leader.log.status
      for (let round = 0; round < 4; round++) {
        for (const member of cluster.running) cluster.etcdClient(member).switchEndpoint()
        await cluster.members.at(-1)!.acquire(`lease-${position}-${round}`)
      }
      t.strictSame(await cluster.members.at(-1)!.held(['held']), ['held'], `in position ${position}`)
      t.equal(cluster.leader.log.status.term, term, 'the leader stays')
      t.equal(first.logged('skipping a foreign etcd'), 1)
      await cluster.members.at(-1)!.stop()
    }
    t.strictSame([stray.revision, stray.compactedRevision], before)
  })

for (const [what, create] of Object.entries(STRAYS))
  t.test(`while only ${what} answers, members wait for their own etcd`, async (t) => {
    const cluster = await onModel(t, 1)
    const [running] = cluster.members as [Member]
    const stray = create(cluster)
    const { revision } = stray
    await running.acquire('held')
    cluster.nodes = [stray, cluster.etcd]
    await running.stop()
    await running.start()
    const restarted = cluster.add()
    await restarted.start()
    await restarted.stop()
    cluster.etcd.outage = 'refused'
    restarted.launch()
    const empty = cluster.add().launch()
    await cluster.advance(LONG_MS)
    t.strictSame([running.state, restarted.state, empty.state], ['running', 'starting', 'starting'])
    cluster.etcd.outage = null
    await cluster.settled()
    t.strictSame(await empty.held(['held']), ['held'])
    t.equal(stray.revision, revision)
  })

t.test('a running member outlasts a load balancer that offers only an empty etcd', async (t) => {
  const cluster = await onModel(t, 1)
  const { leader, etcd } = cluster
  await leader.acquire('held')
  const [saved, { clusterId }] = [etcd.save(), etcd]
  etcd.restore(cluster.createEtcd('beef').save(), 'beef')
  await cluster.advance(LONG_MS)
  t.match(leader.log.status.etcd?.problem, /^no endpoint has cluster \w+ under \S+: etcd beef at .* has no cluster/)
  t.equal(etcd.revision, 1)
  etcd.restore(saved, clusterId)
  await cluster.settled()
  t.strictSame(await leader.held(['held']), ['held'])
})

t.test('an outdated node with the same id and the same cluster halts nothing', async (t) => {
  const cluster = await onModel(t, 1)
  const member = cluster.leader
  const outdated = copyOf(cluster, cluster.etcd.clusterId)
  const { revision } = outdated
  await member.acquire('held')
  await member.stop()
  cluster.nodes = [outdated, cluster.etcd]
  await member.start()
  t.strictSame(await member.held(['held']), ['held'])
  t.equal(outdated.revision, revision)
})

t.test('no cluster is created or imported while the endpoints differ, and both are named', async (t) => {
  const restored = await restoredFrom((await onModel(t, 1)).leader, 'n1')
  for (const disk of [null, restored]) {
    const cluster = await onModel(t, 0)
    const stray = cluster.createEtcd('beef')
    cluster.nodes = [stray, cluster.etcd]
    const member = cluster.add()
    member.disk = disk ?? member.disk
    member.launch()
    await cluster.advance(3_000)
    t.strictSame([stray.revision, cluster.etcd.revision], [1, 1])
    t.match(reasonsOf(member, 'waiting')[0], /different clusters: etcd beef at http.*; etcd e7cd at http/)
    stray.outage = 'silent'
    await cluster.settled()
    t.equal(stray.revision, 1, 'an endpoint that is down does not block it')
  }
})

t.test('an empty member joins neither of two clusters that its endpoints hold', async (t) => {
  const [cluster, other] = [await onModel(t, 1), await onModel(t, 0)]
  other.etcd.clusterId = 'beef'
  other.random.next()
  await other.start(1)
  const stray = cluster.createEtcd('beef')
  stray.restore(other.etcd.save())
  cluster.nodes = [stray, cluster.etcd]
  const member = cluster.add().launch()
  await cluster.advance(3_000)
  t.equal(member.state, 'starting')
  t.match(reasonsOf(member, 'waiting')[0], /etcd beef at \S+ has cluster \w+; etcd e7cd at \S+ has cluster \w+/)
})

/** Answers the member's read with this `number`, counted from now, from an old state. */
function answerOnce(cluster: EngineCluster, member: Member, old: SavedEtcd, number: number): { done: boolean } {
  const state = { done: false }
  let left = number
  cluster.etcd.staleRead = (_, client) => {
    if (client?.name !== member.name || left-- !== 0) return null
    state.done = true
    return old
  }
  return state
}

t.test('a stale read changes nothing in a running cluster', async (t) => {
  const cluster = await onModel(t, 0)
  const states = [cluster.etcd.save()]
  cluster.etcd.committed = () => states.push(cluster.etcd.save())
  await cluster.start(2)
  await cluster.leader.acquire('held')
  cluster.etcd.committed = () => {}
  const { leader } = cluster
  const { term } = leader.log.status
  for (const old of states)
    for (const member of cluster.members) {
      const stale = answerOnce(cluster, member, old, 0)
      cluster.etcd.put(`${KEYS.control.key}other`, 'makes followers poll')
      await cluster.waitFor('it has read', () => stale.done)
      await cluster.advance(50)
    }
  t.strictSame([cluster.leader.name, leader.log.status.term], [leader.name, term])
  t.strictSame(await cluster.followers[0].held(['held']), ['held'])
})

t.test('a stale read at any point of a start neither halts the cluster nor creates one', async (t) => {
  const cluster = await onModel(t, 0, { limits: FREQUENT_SNAPSHOTS })
  const states = [cluster.etcd.save()]
  await cluster.start(1)
  states.push(cluster.etcd.save())
  const names = await acquireMany(cluster.leader, 'lease', 40)
  const identity = cluster.read(KEYS.cluster)
  const member = cluster.add()
  for (const old of states)
    for (let number = 0; number < 7; number++)
      for (const wiped of [true, false]) {
        if (wiped && member.state !== 'stopped') member.wipe()
        answerOnce(cluster, member, old, number)
        await member.start()
        t.strictSame(await member.held(names), names)
        if (wiped) await member.stop()
      }
  t.strictSame(cluster.read(KEYS.cluster), identity)
  t.equal(cluster.read(KEYS.leader)!.halted, undefined)
})
