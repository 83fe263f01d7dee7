/** The etcd engine's lifecycle on the model: members and their names, lost history, imports and foreign keys. */
import { ERRORS, LIMITS, memberOf } from '@leasehold/protocol'
import { ETCD_LIMITS } from '@leasehold/server/etcd'
import type { MemoryDisk } from '@leasehold/server/storage'
import t, { containing, type Test } from '#tap'
import { virtualNetwork } from '../../../support/memory-cluster.js'
import { raftEngine } from '../../../support/memory-member.js'
import { acquire } from '../../replica/support/commands.js'
import { EngineCluster, KEYS, onModel, touches } from './support/cluster.js'
import { FREQUENT_SNAPSHOTS, standaloneEngine } from './support/engines.js'
import { outcomeOf } from './support/import.js'
import { acquireMany, type Member } from './support/member.js'
import { recoverQuorum, restoredFrom } from './support/restore.js'

const HALTED = /the cluster is halted.*If the cluster runs on another etcd.*recover quorum/
const votersOf = (member: Member): string[] => member.replica.state.configuration!.voters.map(memberOf).sort()
const everything = (cluster: EngineCluster): unknown => cluster.etcd.get({ key: '/', end: '0' })

function launchOn(cluster: EngineCluster, disk: MemoryDisk, name?: string): Member {
  const member = cluster.add(name)
  member.disk = disk
  return member.launch()
}

/** Starts a second process under a member's name. */
function launchTwin(cluster: EngineCluster, name: string): Member {
  const twin = cluster.add(name)
  twin.network = virtualNetwork(cluster)
  return twin.launch()
}

/** A Raft cluster of one member. */
async function onRaft(t: Test): Promise<EngineCluster> {
  const cluster = new EngineCluster({ engine: raftEngine(1) })
  t.teardown(() => cluster.close())
  return cluster.start(1)
}

/** What the documentation tells an operator to do after a halt. */
async function resume(cluster: EngineCluster, from: Member): Promise<void> {
  await recoverQuorum(from)
  await from.start()
  for (const member of cluster.members) if (member !== from) member.wipe().launch()
  await cluster.settled()
}

t.test('an empty member joins, and all members list it', async (t) => {
  const cluster = await onModel(t, 2)
  await cluster.leader.acquire('before')
  const newcomer = cluster.add()
  await newcomer.start()
  await newcomer.acquire('after')
  for (const member of cluster.members) {
    t.same(await member.held(['before', 'after']), ['before', 'after'])
    t.same(votersOf(member), ['n1', 'n2', 'n3'])
  }
})

t.test('an empty member reads a long log in a few requests', async (t) => {
  const cluster = await onModel(t, 1)
  const names = await acquireMany(cluster.leader, 'before', 10 * ETCD_LIMITS.pageRecords)
  t.equal(cluster.read(KEYS.snapshot), null, 'no snapshot shortens the log')
  const newcomer = cluster.add().launch()
  let reads = 0
  const readsLog = touches('get', KEYS.log)
  cluster.etcdClient(newcomer).intercept = (transaction) => {
    if (readsLog(transaction) && newcomer.applied.length < names.length) reads++
    return 'normal'
  }
  await cluster.settled()
  t.same(await newcomer.held(names), names)
  t.ok(reads > 0 && reads <= 3, `${reads} reads`)
})

t.test('a leader that never stops writing and reading still admits members and defends its name', async (t) => {
  const cluster = await onModel(t, 1)
  const { leader } = cluster
  let busy = true
  const load = (count: number): void => {
    leader.submit(acquire(`load-${count}`, 'h'))
    leader.replica.readBarrier().catch(() => {})
    if (busy) cluster.time.after(20, () => load(count + 1))
  }
  load(0)
  await cluster.advance(200)
  const startedMs = cluster.time.nowMs
  await cluster.add().start()
  t.ok(cluster.time.nowMs - startedMs < 1_000, `the newcomer is ready after ${cluster.time.nowMs - startedMs} ms`)
  const duplicate = cluster.add(leader.name)
  duplicate.network = virtualNetwork(cluster)
  t.match(await duplicate.launch().exited(), /already running/)
  busy = false
  await cluster.advance(100)
})

t.test('a member that may not bootstrap waits for another one to create the cluster', async (t) => {
  const cluster = await onModel(t, 0, { mayBootstrap: false })
  const waiting = cluster.add().launch()
  await cluster.advance(1_000)
  t.same(everything(cluster), [])
  t.ok(waiting.logged('waiting') > 0)
  cluster.setup = {}
  await cluster.start(1)
  t.same(votersOf(waiting), ['n1', 'n2'])
})

t.test('a second process under the name of a running member is rejected', async (t) => {
  const cluster = await onModel(t, 2)
  const { term } = cluster.leader.log.status
  for (const { name } of [cluster.leader, cluster.followers[0]])
    t.match(
      await launchTwin(cluster, name).exited(),
      containing(`a member named ${name} is already running at ${name}:1`),
    )
  await cluster.followers[0].acquire('lease')
  t.equal(cluster.leader.log.status.term, term)
})

t.test('a frozen holder of a name is replaced, and exits when it wakes', async (t) => {
  const cluster = await onModel(t, 1)
  const frozen = cluster.leader
  await frozen.acquire('before')
  frozen.freeze(2_000)
  const twin = launchTwin(cluster, frozen.name)
  await cluster.waitFor('the new process serves', () => twin.ready)
  await twin.acquire('after')
  t.match(await frozen.exited(), /another process, at n1:1, now runs as member n1/)
  t.same(await twin.held(['before', 'after']), ['before', 'after'])
})

t.test('a tenth member is rejected until a stopped one is removed', async (t) => {
  const cluster = await onModel(t, LIMITS.votersMax)
  const [{ leader }, [removed], tenth] = [cluster, cluster.followers, cluster.add()]
  const remove = (member: string) => cluster.until(leader.replica.changeMembers({ kind: 'remove', member }))
  t.match(await tenth.launch().exited(), /maximum of 9 members/)
  await t.rejects(remove(removed.name), { code: 'MEMBERSHIP_CONFLICT' })
  await t.rejects(remove('unknown'), { code: 'MEMBER_NOT_FOUND' })
  await removed.stop()
  await cluster.advance(50)
  await remove(removed.name)
  await tenth.start()
  t.same(votersOf(tenth), cluster.running.map(({ name }) => name).sort())
})

t.test('a member can be removed as soon as it has stopped, even before the leader has polled again', async (t) => {
  for (let delayMs = 0; delayMs < ETCD_LIMITS.leaderPollMs; delayMs += 30) {
    const cluster = await onModel(t, 3)
    const [{ leader }, [removed]] = [cluster, cluster.followers]
    await cluster.advance(delayMs)
    await removed.stop()
    await cluster.advance(20)
    await cluster.until(leader.replica.changeMembers({ kind: 'remove', member: removed.name }))
    t.same(votersOf(leader), cluster.running.map(({ name }) => name).sort(), `stopped after ${delayMs} ms`)
  }
})

t.test('if ten members start at once, nine serve and the other one exits', async (t) => {
  const cluster = await onModel(t, 0)
  for (let count = 0; count <= LIMITS.votersMax; count++) cluster.add().launch()
  await cluster.settled()
  const rejected = cluster.members.filter(({ state }) => state === 'stopped')
  t.equal(rejected.length, 1)
  t.match(await rejected[0]!.exited(), /maximum of 9 members/)
})

t.test('absent members are removed, and rejoin when they restart', async (t) => {
  const cluster = await onModel(t, 3, { limits: { unregisterAfterMs: 1_500 } })
  const [{ leader }, [stopped, frozen]] = [cluster, cluster.followers]
  stopped.kill()
  frozen.freeze(3_000)
  await cluster.advance(1_000)
  t.equal(votersOf(leader).length, 3, 'not before the timeout')
  t.match(await frozen.exited(), /was removed while it was unreachable: restart it/)
  t.same(votersOf(leader), [leader.name])
  for (const member of [stopped, frozen]) {
    await member.start()
    await member.acquire(member.name)
  }
  t.same(votersOf(leader), ['n1', 'n2', 'n3'])
})

for (const [what, etcdId] of [
  ['a new', 'beef'],
  ['the same', undefined],
] as const) {
  t.test(`a restore of etcd with ${what} cluster id halts all members, and an operator can resume`, async (t) => {
    const cluster = await onModel(t, 3)
    const { leader } = cluster
    await leader.acquire('saved')
    const saved = cluster.etcd.save()
    const token = await leader.acquire('forgotten')
    cluster.etcd.restore(saved, etcdId)
    const codes: number[] = []
    for (const member of cluster.members)
      void member.submit(acquire('forgotten', 'other')).last.then((r) => codes.push(r.code))
    for (const member of cluster.members) t.match(await member.exited(), HALTED)
    t.strictSame(
      codes.filter((code) => code !== ERRORS.OUTCOME_UNKNOWN.wire && code !== ERRORS.NO_QUORUM.wire),
      [],
      'nothing is granted meanwhile',
    )
    t.ok(cluster.read(KEYS.leader)!.halted)
    t.match(await leader.launch().exited(), HALTED, 'a restart does not lift the halt')
    await resume(cluster, leader)
    for (const member of cluster.members) t.same(await member.held(['saved', 'forgotten']), ['saved', 'forgotten'])
    t.ok((await leader.acquire('later')) > token)
  })
}

t.test('a restore that no member is left to notice grants no token twice', async (t) => {
  const cluster = await onModel(t, 1)
  const member = cluster.leader
  const saved = cluster.etcd.save()
  const token = await member.acquire('forgotten')
  member.wipe()
  cluster.etcd.restore(saved)
  cluster.entries.clear()
  await member.start()
  t.ok((await member.acquire('forgotten')) > token)
})

t.test('a member that returns with forgotten entries halts a cluster whose log has grown past them', async (t) => {
  const cluster = await onModel(t, 2)
  const [witness, [other]] = [cluster.leader, cluster.followers]
  const saved = cluster.etcd.save()
  await witness.acquire('forgotten')
  await cluster.advance(300)
  witness.kill()
  other.wipe()
  cluster.etcd.restore(saved)
  cluster.entries.clear()
  await other.start()
  await acquireMany(other, 'lease', 10)
  t.match(
    await witness.launch().exited(),
    /halted.*does not continue this member's log. This member has entries that etcd has lost/,
  )
  t.match(await other.exited(), /halted.*This member has only what etcd has/, 'although its log is longer')
})

t.test("an empty member saves a halted cluster's state, from which an operator can resume", async (t) => {
  const cluster = await onModel(t, 2, { limits: { ...FREQUENT_SNAPSHOTS, pageRecords: 4 } })
  const names = await acquireMany(cluster.leader, 'lease', 50)
  const token = await cluster.leader.acquire('last')
  for (const member of cluster.members) member.wipe()
  cluster.etcd.restore(cluster.etcd.save(), 'beef')
  const member = cluster.add().launch()
  t.match(await member.exited(), containing(`up to entry ${cluster.read(KEYS.end)!.index}.`))
  t.equal(member.logged('snapshot installed'), 1)
  await resume(cluster, member)
  t.same(await cluster.followers[0].held([...names, 'last']), [...names, 'last'])
  t.ok((await member.acquire('later')) > token)
})

t.test('if etcd loses all keys, members exit and do not create a new cluster', async (t) => {
  const cluster = await onModel(t, 2)
  const { leader } = cluster
  await leader.acquire('lease')
  cluster.etcd.delete({ key: '/', end: '0' })
  for (const member of cluster.members) t.match(await member.exited(), /etcd has no log under \/leasehold\//)
  t.match(await leader.launch().exited(), /etcd has no log/)
  t.same(everything(cluster), [])
  await resume(cluster, leader)
  t.same(await leader.held(['lease']), ['lease'], 'the lease that was acknowledged last is saved')
})

t.test('a backup moves a cluster from Raft to etcd and back', async (t) => {
  const raft = await onRaft(t)
  const first = await raft.leader.acquire('on Raft')
  const cluster = await onModel(t, 0, { mayBootstrap: false })
  const early = cluster.add().launch()
  launchOn(cluster, await restoredFrom(raft.leader, 'n2'), 'n2')
  await cluster.settled()
  const second = await early.acquire('on etcd')
  const disk = await restoredFrom(early, 'n1')
  raft.members[0]!.kill()
  const back = launchOn(raft, disk, 'n1')
  await raft.settled()
  t.same(await back.held(['on Raft', 'on etcd']), ['on Raft', 'on etcd'])
  t.ok(first < second && second < (await back.acquire('later')), 'tokens keep growing')
})

t.test('an import can be interrupted at every write, and nobody joins before it is complete', async (t) => {
  const raft = await onRaft(t)
  await raft.leader.acquire('lease')
  const restored = await restoredFrom(raft.leader, 'n1')
  for (let writes = 1, serving = false; !serving; writes++) {
    const cluster = await onModel(t, 0)
    const importer = launchOn(cluster, restored.copy({ unsynced: 'kept' }))
    let left = writes
    cluster.etcd.committed = () => --left === 0 && importer.kill()
    await cluster.waitFor('it is killed', () => importer.state === 'stopped')
    serving = cluster.etcd.get(KEYS.log).length > 0
    const other = cluster.add().launch()
    await cluster.advance(50)
    t.equal(other.logged('waiting') > 0, cluster.read(KEYS.end) === null)
    importer.launch()
    await cluster.settled()
    t.same(await other.held(['lease']), ['lease'], `after ${writes} writes`)
  }
})

t.test('a restored directory that others may have served is not imported a second time', async (t) => {
  const raft = await onRaft(t)
  await raft.leader.acquire('lease')
  const restored = await restoredFrom(raft.leader, 'n1')
  const refusal = /already imported into \/leasehold\/ of etcd \w+ at http.*into a new directory$/
  for (let writes = 1, serving = false; !serving; writes++) {
    const cluster = await onModel(t, 0)
    const importer = launchOn(cluster, restored.copy({ unsynced: 'kept' }))
    let left = writes
    cluster.etcd.committed = () => --left === 0 && importer.kill()
    await cluster.waitFor('it is killed', () => importer.state === 'stopped')
    serving = cluster.etcd.get(KEYS.log).length > 0
    if (cluster.read(KEYS.end) === null) {
      t.equal(await outcomeOf(importer, { prefix: '/second/' }), 'serves', `after ${writes} writes, nobody can join`)
      continue
    }
    const keys = everything(cluster)
    t.match(await outcomeOf(importer, { prefix: '/second/' }), refusal, `another prefix, after ${writes} writes`)
    t.same(everything(cluster), keys)
    cluster.nodes = [cluster.createEtcd('beef')]
    t.match(await outcomeOf(importer, {}), refusal, 'another etcd')
    cluster.nodes = [cluster.etcd]
    cluster.etcd.delete({ key: '/', end: '0' })
    t.match(await outcomeOf(importer, {}), refusal, 'a retired prefix')
    await recoverQuorum(importer)
    t.equal(await outcomeOf(importer, { prefix: '/second/' }), 'serves')
  }
})

t.test('a restored directory that is killed before its last write finishes only that import', async (t) => {
  const [raft, cluster] = [await onRaft(t), await onModel(t, 0)]
  const importer = launchOn(cluster, await restoredFrom(raft.leader, 'n1'))
  const interrupt = async (key: string): Promise<void> => {
    const held = cluster.hold(importer, touches('put', { key }))
    await cluster.waitFor(`it writes ${key}`, () => held.count > 0)
    importer.kill()
  }
  await interrupt(KEYS.snapshots.key)
  cluster.nodes = [cluster.createEtcd('beef')]
  importer.launch()
  await interrupt(KEYS.end)
  const target = cluster.nodes
  cluster.nodes = [cluster.etcd]
  t.match(await outcomeOf(importer, {}), /already imported into \/leasehold\/ of etcd beef/, 'not an earlier attempt')
  cluster.nodes = target
  const intact = importer.disk.copy({ unsynced: 'kept' })
  importer.disk.damageFile('restore-target', Buffer.from('{'))
  t.match(await outcomeOf(importer, {}), /"restore-target".*is damaged/)
  importer.disk = intact
  t.equal(await outcomeOf(importer, {}), 'serves')
})

t.test('a restored directory is not imported over a live cluster, and stays usable', async (t) => {
  const cluster = await onModel(t, 1)
  await cluster.leader.acquire('lease')
  const importer = launchOn(cluster, await restoredFrom(cluster.leader, 'n2'))
  t.match(await importer.exited(), /cannot import this restored directory: etcd already has cluster/)
  await cluster.leader.acquire('later')
  cluster.setup = { prefix: '/second' }
  await importer.start()
  t.same(await importer.held(['lease', 'later']), ['lease'])
})

t.test('of two imports at once, one wins and the other exits', async (t) => {
  const raft = await onRaft(t)
  const cluster = await onModel(t, 0)
  const slow = launchOn(cluster, await restoredFrom(raft.leader, 'n1'))
  const held = cluster.hold(slow, touches('put', { key: KEYS.end }))
  await cluster.waitFor('the first import is nearly complete', () => held.count > 0)
  await raft.leader.acquire('lease')
  const fast = launchOn(cluster, await restoredFrom(raft.leader, 'n2'))
  await cluster.waitFor('the second one serves', () => fast.ready)
  held.release()
  t.match(await slow.exited(), /another member has created or imported a cluster/)
  t.same(await fast.held(['lease']), ['lease'])
})

t.test('a directory is rejected by the other engine, and by another cluster', async (t) => {
  const [raft, cluster] = [await onRaft(t), await onModel(t, 1)]
  const [onRaftBefore, onEtcdBefore] = [raft.leader, cluster.leader]
  for (const member of [onRaftBefore, onEtcdBefore]) await member.stop()
  t.match(await launchOn(cluster, onRaftBefore.disk, 'n1').exited(), /belongs to a cluster with built-in Raft/)
  cluster.setup = { prefix: '/second/' }
  await (await cluster.start(1)).leader.stop()
  const misplaced = launchOn(cluster, onEtcdBefore.disk, 'n1')
  t.match(await misplaced.exited(), /but etcd has cluster \w+ under/)
  const warnings = JSON.stringify(misplaced.telemetry.logs)
  t.match(warnings, /does not hold cluster \w+ under \/second\/: check --etcd-prefix/)
  t.notMatch(warnings, /rejoin/)
  t.notOk(cluster.read('/second/control/leader')!.halted)
  const standalone = new EngineCluster({ engine: standaloneEngine })
  t.match(await launchOn(standalone, onEtcdBefore.disk).exited(), /belongs to a cluster on etcd/)
})

t.test("other programs' keys, beside and under the prefix, are left alone", async (t) => {
  const cluster = await onModel(t, 0, { limits: FREQUENT_SNAPSHOTS })
  const foreign = ['/leasehold', '/leasehold/endless', '/leasehold/lock', '/leasehold/logs', '/leasehold2/end']
  for (const key of foreign) cluster.etcd.put(key, 'foreign')
  await cluster.start(2)
  for (const key of [...foreign, KEYS.member('n9'), `${KEYS.control.key}other`]) cluster.etcd.put(key, 'changed')
  await acquireMany(cluster.followers[0], 'lease', 40)
  t.not(cluster.etcd.get(KEYS.log)[0]!.key, KEYS.record(1), 'the log was trimmed')
  for (const key of foreign) t.equal(String(cluster.etcd.get({ key })[0]?.value), 'changed')
})

t.test('no cluster is created over foreign keys in its ranges', async (t) => {
  for (const key of [KEYS.cluster, KEYS.end, `${KEYS.log.key}other`, `${KEYS.snapshots.key}other`]) {
    const cluster = await onModel(t, 0)
    cluster.etcd.put(key, 'foreign')
    t.match(await cluster.add().launch().exited(), /--etcd-prefix/, key)
    t.equal(cluster.etcd.revision, 2, 'nothing is written')
  }
})

t.test('no cluster is created under a prefix with stray text, but one that exists there is served', async (t) => {
  for (const prefix of ['"/leasehold/"', '/leasehold/#prod', '/leasehold/$ENV/']) {
    const cluster = await onModel(t, 0, { prefix })
    t.match(await cluster.add().launch().exited(), /must not contain quotes, .*: correct --etcd-prefix/, prefix)
    t.equal(cluster.etcd.revision, 1, 'nothing is written')
  }
  const original = await onModel(t, 1)
  await original.leader.stop()
  const copy = await onModel(t, 0, { prefix: `"${KEYS.prefix}` })
  for (const { key, value } of KEYS.all.flatMap((range) => original.etcd.get(range))) copy.etcd.put(`"${key}`, value)
  await copy.add().start()
  t.same(await acquireMany(copy.leader, 'lease', 1), ['lease-0'])
})

t.test('a damaged or missing key stops a member with a message, and it never serves a wrong state', async (t) => {
  const cluster = await onModel(t, 1, { limits: FREQUENT_SNAPSHOTS })
  const member = cluster.leader
  await acquireMany(member, 'lease', 36)
  await cluster.advance(ETCD_LIMITS.leaderPollMs)
  await acquireMany(member, 'last', 2)
  member.kill()
  const saved = cluster.etcd.save()
  const record = cluster.etcd.get(KEYS.log).at(-2)!.key
  const chunk = cluster.etcd.get(KEYS.snapshots).at(-1)!.key
  const flip = (key: string) => () =>
    cluster.etcd.put(
      key,
      cluster.etcd.get({ key })[0]!.value.map((byte, at, { length }) => byte ^ Number(at === length - 1)),
    )
  const cases: [string, () => void, RegExp][] = [
    ['damaged record', flip(record), containing(`${record} is damaged`)],
    ['missing record', () => cluster.etcd.delete({ key: record }), /entry \d+ is missing from the log/],
    ['damaged chunk', flip(chunk), /the snapshot under .* is damaged/],
    ['missing chunk', () => cluster.etcd.delete({ key: chunk }), /the snapshot under .* is incomplete/],
    ['damaged end', flip(KEYS.end), containing(`${KEYS.end} is damaged`)],
  ]
  for (const [name, damage, message] of cases) {
    cluster.etcd.restore(saved)
    damage()
    t.match(await member.wipe().launch().exited(), message, name)
  }
})

t.test('a takeover repairs a leader key that another program has overwritten', async (t) => {
  const cluster = await onModel(t, 2)
  const token = await cluster.leader.acquire('lease')
  cluster.etcd.put(KEYS.leader, 'garbage')
  await cluster.advance(ETCD_LIMITS.watchSilenceMs)
  await cluster.settled()
  t.same(await cluster.leader.held(['lease']), ['lease'])
  t.ok((await cluster.followers[0].acquire('later')) > token)
})

t.test('deleted records stop a new member, but not the members that have them', async (t) => {
  const cluster = await onModel(t, 1)
  const { leader } = cluster
  await leader.acquire('lease')
  cluster.etcd.delete(KEYS.log)
  t.match(await cluster.add().launch().exited(), /entry 1 is missing from the log.*take a backup/)
  t.ok(await leader.acquire('later'))
})
