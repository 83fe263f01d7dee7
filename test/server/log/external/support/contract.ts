/** The contract of `ReplicatedLog`, as tests that every engine must pass. The listeners are real replicas. */
import { OK, type Reply } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import { openStore } from '@leasehold/server/storage'
import type { Test } from 'tap'
import { tokenOf } from '../../../../support/replies.js'
import { acquire } from '../../../replica/support/commands.js'
import type { EngineCluster } from './cluster.js'
import { acquireMany, type Member } from './member.js'
import { restoredFrom } from './restore.js'

export interface EngineUnderTest {
  /** Creates a cluster for three members, which trims its log after a few dozen entries. */
  create(): EngineCluster
  /** Cuts a member off from whatever orders the log. */
  cutOff(cluster: EngineCluster, member: Member): void
}

type Clause = (t: Test, cluster: EngineCluster, engine: EngineUnderTest) => Promise<void>

const isConsecutive = ({ applied }: Member): boolean =>
  applied.every(({ index }, at) => index === applied[0]!.index + at)

async function assertHeldEverywhere(t: Test, cluster: EngineCluster, names: readonly string[]): Promise<void> {
  for (const member of cluster.running) t.same(await member.held(names), names, `${member.name} has every lease`)
}

const CLAUSES: Record<string, Clause> = {
  async 'all members apply the same entries, in order and once'(t, cluster) {
    const replies: Promise<Reply>[] = []
    for (let round = 0; round < 4; round++) {
      for (const member of cluster.members) replies.push(member.submit(acquire(`${member.name}-${round}`)).last)
      await cluster.advance(5)
    }
    const granted = await cluster.until(Promise.all(replies))
    t.same(new Set(granted.map(({ code }) => code)), new Set([OK]))
    t.equal(new Set(granted.map(tokenOf)).size, granted.length, 'tokens are unique')
    for (const member of cluster.members) {
      await member.held([])
      t.equal(member.replica.state.leaseCount, granted.length)
      t.ok(isConsecutive(member), 'no gap and no repetition')
      const times = member.applied.map(({ timeMs }) => timeMs)
      t.same(
        times,
        times.toSorted((a, b) => a - b),
        'timestamps do not decrease',
      )
    }
  },

  async 'only the leader can append, and its drafts are applied later, at the returned index'(t, cluster) {
    const { leader, followers } = cluster
    for (const follower of followers) t.throws(() => follower.log.append([follower.draft('rejected')]))
    await cluster.waitFor('the log is idle', () => leader.log.lastIndex === leader.replica.status.appliedIndex)
    const first = leader.log.append([leader.draft('one'), leader.draft('two')])
    t.equal(leader.log.lastIndex, first + 1)
    t.equal(leader.applied.at(-1)!.index, first - 1, 'nothing is applied during the call')
    await cluster.waitFor('all apply them', () => cluster.members.every(({ applied }) => applied.at(-1)!.index > first))
    for (const { applied } of cluster.members) {
      const drafts = applied.filter(({ member }) => ['rejected', 'one', 'two'].includes(member))
      t.same(
        drafts.map(({ index, member }) => [index, member]),
        [
          [first, 'one'],
          [first + 1, 'two'],
        ],
      )
    }
  },

  async 'a read barrier on any member covers every acknowledged write'(t, cluster) {
    for (const writer of cluster.members)
      for (const reader of cluster.members) {
        const name = `${writer.name}-${reader.name}`
        const readAfterReply = async (): Promise<unknown> => {
          await writer.submit(acquire(name)).last
          await reader.replica.readBarrier()
          return reader.replica.state.lease(name)
        }
        t.ok(await cluster.until(readAfterReply()), name)
      }
  },

  async 'a leader that is cut off serves no read, commits nothing, and is replaced'(t, cluster, engine) {
    const old = cluster.leader
    engine.cutOff(cluster, old)
    old.submit(acquire('contested', 'first'))
    await t.rejects(old.held([]), { code: 'NO_QUORUM' })
    await cluster.waitFor('another member leads', () => cluster.leaders.length === 1 && cluster.leader !== old)
    t.notOk(old.log.quorumFresh)
    t.equal((await cluster.leader.call(acquire('contested', 'second'))).code, OK)
    t.equal(old.replica.state.leaseCount, 0)
  },

  async 'after a failover nothing is lost, and baseMs is the timestamp of the last entry'(t, cluster) {
    const old = cluster.leader
    await cluster.advance(300)
    const token = await old.acquire('before')
    const { term } = old.log.status
    old.kill()
    await cluster.waitFor('another member leads', () => cluster.leaders.length === 1)
    await cluster.settled()
    const { leader } = cluster
    t.ok((await leader.acquire('after')) > token, 'tokens grow')
    const leadership = leader.leaderships.at(-1)!
    t.ok(leadership.term > term)
    t.equal(leadership.baseMs, leader.applied.findLast((entry) => entry.term < leadership.term)!.timeMs)
    t.ok(leadership.baseMs > 0)
    await assertHeldEverywhere(t, cluster, ['before', 'after'])
  },

  async 'a transfer moves leadership to the chosen member, and a write in flight completes'(t, cluster) {
    const [old, [other, chosen]] = [cluster.leader, cluster.followers]
    await cluster.advance(300)
    t.notOk(other.log.transferLeadership(chosen.replica.status.self), 'a follower cannot start one')
    t.notOk(
      old.log.transferLeadership(null, () => false),
      'nobody is eligible',
    )
    const reply = other.submit(acquire('during')).last
    t.ok(old.log.transferLeadership(chosen.replica.status.self))
    await cluster.waitFor('the chosen member leads', () => chosen.log.leading)
    t.equal((await cluster.until(reply)).code, OK)
    await cluster.settled()
    t.same([cluster.leader.name, other.leaderships], [chosen.name, []])
  },

  async 'every acknowledged write survives a crash of all members'(t, cluster) {
    const names = await acquireMany(cluster.followers[0], 'lease', 3)
    const token = await cluster.leader.acquire('last')
    for (const member of cluster.members) member.kill()
    for (const member of cluster.members) member.launch()
    await cluster.settled()
    await assertHeldEverywhere(t, cluster, [...names, 'last'])
    t.ok((await cluster.leader.acquire('next')) > token)
    t.ok(cluster.members.every(isConsecutive))
  },

  async 'a member catches up from a snapshot after the log was trimmed'(t, cluster) {
    const [leader, [lagging]] = [cluster.leader, cluster.followers]
    const { lastIndex } = lagging.log
    lagging.kill()
    const names = await acquireMany(leader, 'lease', 60)
    await cluster.waitFor('the log is trimmed', () => leader.log.status.firstIndex > lastIndex + 10)
    await lagging.start()
    t.same(await lagging.held(names), names)
    t.notOk(
      lagging.applied.some(({ index }) => index === lastIndex + 10),
      'it has skipped the trimmed entries',
    )
    await lagging.acquire('afterward')
  },

  async "each member's snapshot has the write that was just acknowledged"(t, cluster) {
    for (const member of cluster.members) {
      await cluster.leader.acquire(member.name)
      const [disk, machine] = [await restoredFrom(member, 'n9'), new Machine()]
      await openStore(disk.mount(), { tables: machine.tables, memberId: 'n9', fatal: (error) => t.error(error) })
      t.ok(machine.lease(member.name), member.name)
    }
  },

  async 'a closed log rejects reads and appends, applies nothing, and can be closed again'(t, cluster) {
    const old = cluster.leader
    const pending = t.rejects(old.log.readBarrier(), 'a barrier in flight')
    await cluster.until(old.log.close())
    await pending
    await cluster.until(old.log.close())
    const { length } = old.applied
    t.notOk(old.log.leading)
    t.throws(() => old.log.append([old.draft('late')]))
    await t.rejects(old.log.readBarrier(), { code: 'NO_QUORUM' })
    await cluster.waitFor('another member leads', () => cluster.leaders.length === 1)
    await cluster.leader.acquire('later')
    t.equal(old.applied.length, length)
  },
}

export async function testContract(t: Test, engine: EngineUnderTest): Promise<void> {
  for (const [name, clause] of Object.entries(CLAUSES))
    await t.test(name, async (t) => {
      const cluster = engine.create()
      t.teardown(() => cluster.close())
      await clause(t, await cluster.start(3), engine)
    })
}

/** Replica options that make Raft trim its log early. */
export const SHORT_TAIL = { tailEntries: 4 } as const
