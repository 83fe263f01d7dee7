/** Readiness of each role in each state, compared with whether the member can in fact renew a lease. */
import { OK, peerIdOf } from '@leasehold/protocol'
import type { Replica } from '@leasehold/server/replica'
import t from '#tap'
import type { MemoryMember } from '../../../support/memory-member.js'
import { tokenOf } from '../../../support/replies.js'
import { type Cluster, startCluster } from './cluster.js'
import { acquire, renew } from './commands.js'

/** `replacement`: a learner on a new directory, whose old directory is gone and still has the vote. */
export type Role = 'leader' | 'follower' | 'learner' | 'replacement'
type Cause = Replica['unreadyCause']

interface Scenario {
  readonly cluster: Cluster
  readonly subject: MemoryMember
  /** The other running voters, the leader first. */
  readonly voters: readonly MemoryMember[]
  /** The smallest set of those voters whose loss breaks the majority, the leader last. */
  readonly needed: readonly MemoryMember[]
  /** A majority is left without the subject's vote. */
  readonly dispensable: boolean
}

interface State {
  readonly name: string
  applies?(scenario: Scenario): boolean
  enter(scenario: Scenario): unknown
  /** `healthy` is the role's readiness when nothing is wrong. */
  expected(scenario: Scenario, healthy: Cause): Cause
}

/** Long enough for members to check their disks, exchange health reports and finish an election. */
const SETTLE_MS = 2_400

const hung = new Set<() => void>()
function hang({ disk }: MemoryMember): void {
  disk.before = () => new Promise<void>((resolve) => void hung.add(resolve))
}
function fill({ store }: MemoryMember): void {
  store.freeBytes = async () => 0
}
const hasNeeded = ({ needed }: Scenario): boolean => needed.length > 0

const STATES: readonly State[] = [
  { name: 'healthy', enter: () => {}, expected: (_, healthy) => healthy },
  {
    name: 'a minority is down',
    applies: ({ needed }) => needed.length > 1,
    enter: ({ needed }) => Promise.all(needed.slice(1).map((member) => member.kill())),
    expected: (_, healthy) => healthy,
  },
  {
    name: 'a majority is down',
    applies: hasNeeded,
    enter: ({ needed }) => Promise.all(needed.map((member) => member.kill())),
    expected: () => 'noLeader',
  },
  {
    name: 'it is partitioned',
    applies: hasNeeded,
    enter: ({ cluster, subject, voters }) => voters.map(({ peer }) => cluster.network.cut(subject.peer, peer, false)),
    expected: () => 'noLeader',
  },
  {
    name: 'its disk is low',
    enter: ({ subject }) => fill(subject),
    expected: ({ dispensable }, healthy) => (dispensable ? 'diskLow' : healthy),
  },
  {
    name: 'its disk and those of a majority are low',
    applies: hasNeeded,
    enter: ({ subject, needed }) => [subject, ...needed].map(fill),
    expected: (_, healthy) => healthy,
  },
  { name: 'its disk hangs', enter: ({ subject }) => hang(subject), expected: () => 'diskHung' },
  {
    name: 'the disks of a majority hang, but not that of the leader',
    applies: (scenario) => hasNeeded(scenario) && !scenario.needed.includes(scenario.cluster.leader),
    enter: ({ needed }) => needed.map(hang),
    expected: () => 'lagging',
  },
]

async function repair(cluster: Cluster, members: readonly MemoryMember[]): Promise<void> {
  cluster.network.heal()
  for (const member of members) {
    member.disk.before = () => {}
    if (member.up) Reflect.deleteProperty(member.store, 'freeBytes')
    else await member.start()
  }
  for (const resolve of hung) resolve()
  hung.clear()
  await cluster.advance(1_100)
  await cluster.ready()
}

async function addLearner(cluster: Cluster, id: string): Promise<MemoryMember> {
  const peer = peerIdOf(id, 'new')
  await cluster.until(cluster.leader.replica.changeMembers({ kind: 'add', peer, address: `${id}:2` }))
  const member = await cluster.join(id, {}, 'new')
  await cluster.ready()
  return member
}

export function testReadiness(size: number, role: Role): void {
  t.test(`readiness of a ${role} in a cluster of ${size}`, async (t) => {
    const cluster = await startCluster(size)
    const token = tokenOf(await cluster.leader.call(acquire('held', 'h', { ttlMs: 3_600_000 })))
    const lost = role === 'replacement' ? cluster.followers[0] : undefined
    await lost?.kill()
    const learner = role === 'learner' || lost !== undefined ? await addLearner(cluster, lost?.name ?? 'n9') : null
    const members = cluster.running
    const quorum = Math.floor(size / 2) + 1
    const currentScenario = (): Scenario => {
      const { leader, followers } = cluster
      const subject = learner ?? (role === 'leader' ? leader : followers[0])
      const voters = [leader, ...followers].filter((member) => member !== subject)
      const spare = voters.length + (learner === null ? 1 : 0) - quorum
      const needed = [...voters].reverse().slice(0, spare + 1)
      return { cluster, subject, voters, needed, dispensable: voters.length >= quorum }
    }
    const check = async (subject: MemoryMember, expected: Cause, name: string): Promise<void> => {
      t.equal(subject.replica.unreadyCause, expected, name)
      const renews = (await subject.call(renew('held', token))).code === OK
      t.equal(renews, expected === null || expected === 'diskLow' || expected === 'notPromoted', `${name}: renewal`)
    }

    for (const state of STATES) {
      const scenario = currentScenario()
      if (state.applies?.(scenario) === false) continue
      await state.enter(scenario)
      await cluster.advance(SETTLE_MS)
      await check(scenario.subject, state.expected(scenario, role === 'replacement' ? 'notPromoted' : null), state.name)
      await repair(cluster, members)
    }

    const { subject, voters } = currentScenario()
    if (role === 'replacement') {
      await cluster.until(cluster.leader.replica.changeMembers({ kind: 'promote', member: subject.peer }))
      await cluster.advance(100)
      await check(subject, null, 'promoted')
    }
    if (voters.length > 0) {
      await cluster.until(cluster.leader.replica.changeMembers({ kind: 'remove', member: subject.peer }))
      await cluster.advance(100)
      await check(subject, 'removed', 'removed')
    }
    const closing = subject.replica.close()
    await check(subject, 'stopping', 'stopping')
    await cluster.until(closing)
    await cluster.close()
  })
}
