/** A leader that resumes from a pause decides no per-key take until it knows that it led when the take arrived. */
import { ERRORS, OK, TAKE } from '@leasehold/protocol'
import { ELECTION_TIMEOUT_MS } from '#server/log/index.js'
import { mayAnswerFrom } from '#server/quota/freshness.js'
import { QUOTA_LIMITS } from '#server/quota/limits.js'
import t from '#tap'
import { raftEngine } from '../../../support/memory-member.js'
import { EngineCluster } from '../../log/external/support/cluster.js'
import { Allowances, type Caller } from '../allowances/fixture.js'

const ENGINES = {
  Raft: (electionTimeoutMs = 300) => new EngineCluster({ engine: raftEngine(3, electionTimeoutMs) }),
  etcd: (electionTimeoutMs = 300) => new EngineCluster({ setup: { electionTimeoutMs } }),
}
const INSTANT_MS = 1
const TWO_A_DAY = { bandwidths: [{ tokens: 2, perMs: 86_400_000 }] }
const admitted = (callers: readonly Caller[]): number => callers.filter(({ result }) => result!.code === OK).length

/** The member runs for only an instant between two pauses, which is too short for a round trip. */
async function keepPausing(
  cluster: EngineCluster,
  member: EngineCluster['leader'],
  pauseMs: number,
  forMs: number,
): Promise<void> {
  for (let atMs = 0; atMs < forMs; atMs += pauseMs) {
    member.freeze(pauseMs)
    await cluster.advance(pauseMs + INSTANT_MS)
  }
}

for (const [engine, create] of Object.entries(ENGINES)) {
  for (const [kind, options] of Object.entries({ takes: {}, 'waiting takes': { waitMs: 1_000 } }))
    t.test(`${engine}: ${kind} that arrive during the pause of a deposed leader get no second burst`, async (t) => {
      const cluster = create()
      t.teardown(() => cluster.close())
      const q = await Allowances.on(await cluster.start(3))
      await q.set(TWO_A_DAY)
      const [old, at, follower] = [cluster.leader, q.leader, q.follower]
      const takeThree = (at: number) => [1, 2, 3].map(() => q.start(1, { at, ...options }))
      old.freeze(5_000)
      let late: Caller[] = []
      old.clock.run(() => {
        late = takeThree(at)
      })
      await cluster.advance(2_500)
      const early = takeThree(follower)
      await cluster.advance(2_000)
      t.strictSame([admitted(early), late], [2, []])
      await cluster.advance(2_500)
      t.strictSame([late.length, admitted(late)], [3, 0])
    })

  // Another member may have the shortest election timeout, as in a rolling change.
  for (const [electionTimeoutMs, pauseMs, decidedAtOnce] of [
    [150, 90, false],
    [150, 25, true],
    [300, 90, false],
    [300, 25, true],
    [2_000, 90, false],
    [2_000, 25, true],
  ] as const)
    t.test(`${engine}: a pause of ${pauseMs} ms, with an election timeout of ${electionTimeoutMs} ms`, async (t) => {
      const cluster = create(electionTimeoutMs)
      t.teardown(() => cluster.close())
      const q = await Allowances.on(await cluster.start(3))
      await q.set(TWO_A_DAY)
      const [{ leader }, at] = [cluster, q.leader]
      const decided: boolean[] = []
      leader.freeze(pauseMs)
      leader.clock.run(() => decided.push(q.start(1, { at }).result?.code === OK))
      await cluster.advance(pauseMs + 100)
      t.strictSame(decided, [decidedAtOnce])
    })

  t.test(`${engine}: no pause that gets a leader replaced is too short to be noticed`, async (t) => {
    const cluster = create(ELECTION_TIMEOUT_MS.min)
    t.teardown(() => cluster.close())
    const q = await Allowances.on(await cluster.start(3))
    const unnoticed: number[] = []
    let replaced = 0
    for (let round = 0; round < 100; round++) {
      // Shifts the members' ticks against each other, and against the start of the pause.
      cluster.members[round % 3]!.freeze(31 + (round % 29))
      await cluster.advance(200 + ((7 * round) % 60))
      if (round % 2 === 0) await q.set(TWO_A_DAY)
      const [old, pauseMs] = [cluster.leader, round === 99 ? 400 : 60 + ((11 * round) % 50)]
      old.freeze(pauseMs)
      old.clock.run(() => {
        if (!cluster.members.some((member) => member !== old && member.replica.leads)) return
        replaced++
        if (mayAnswerFrom('buckets', old.replica, old.clock.monotonicMs())) unnoticed.push(pauseMs)
      })
      await cluster.advance(pauseMs + 100)
    }
    t.ok(replaced > 0, `${replaced} leaders were replaced`)
    t.strictSame(unnoticed, [])
  })

  for (const pauseMs of [90, 120, 150])
    t.test(`${engine}: a leader that keeps pausing for ${pauseMs} ms decides every kind of take`, async (t) => {
      const cluster = create()
      t.teardown(() => cluster.close())
      const q = await Allowances.on(await cluster.start(3))
      await q.set(TWO_A_DAY)
      const { leader } = cluster
      await keepPausing(cluster, leader, pauseMs, 500)
      const callers = [q.leader, q.follower].flatMap((at) =>
        [{}, { waitMs: 5_000 }, { mode: TAKE.peek }].map((options, kind) =>
          [1, 2, 3].map(() => q.start(1, { at, key: `${at}/${kind}`, ...options })),
        ),
      )
      await keepPausing(cluster, leader, pauseMs, 1_200)
      const [takes, peeks] = [
        [OK, OK, ERRORS.QUOTA_EXCEEDED.wire],
        [OK, OK, OK],
      ]
      const codes = callers.map((three) => three.map(({ result }) => result?.code))
      t.strictSame([cluster.leader.name, codes], [leader.name, [takes, takes, peeks, takes, takes, peeks]])
    })

  t.test(`${engine}: a leader that keeps pausing decides no take that arrives after its replacement`, async (t) => {
    const cluster = create(ELECTION_TIMEOUT_MS.min)
    t.teardown(() => cluster.close())
    const q = await Allowances.on(await cluster.start(3))
    await q.set(TWO_A_DAY)
    const totals: number[] = []
    for (let round = 0; round < 20; round++) {
      const [old, at, follower] = [cluster.leader, q.leader, q.follower]
      const options = { key: `k${round}`, waitMs: (round % 2) * 1_000 }
      const takeThree = (at: number) => [1, 2, 3].map(() => q.start(1, { at, ...options }))
      old.freeze(90)
      await cluster.advance(110)
      old.freeze(500)
      await cluster.advance(450)
      const callers = takeThree(follower)
      old.clock.run(() => callers.push(...takeThree(at)))
      await cluster.advance(3_000)
      totals.push(admitted(callers))
    }
    t.strictSame(totals, Array(20).fill(2))
  })

  t.test(`${engine}: a leader that survives a pause admits takes again`, async (t) => {
    const cluster = create()
    t.teardown(() => cluster.close())
    const q = await Allowances.on(await cluster.start(3))
    await q.set(TWO_A_DAY)
    const { leader } = cluster
    const at = q.leader
    const callers: Caller[] = []
    for (const member of cluster.members) member.freeze(400)
    leader.clock.run(() => callers.push(q.start(1, { at }), q.start(1, { at, key: 'other', waitMs: 1_000 })))
    await cluster.advance(700)
    t.strictSame([cluster.leader.name, admitted(callers)], [leader.name, 2])
  })
}

t.test('a take that becomes due during a second pause does not wait for the sweep of all queues', async (t) => {
  const cluster = ENGINES.Raft()
  t.teardown(() => cluster.close())
  const q = await Allowances.on(await cluster.start(3))
  await q.set({ bandwidths: [{ tokens: 1_000, perMs: 100_000 }] })
  const [{ leader }, at] = [cluster, q.leader]
  const emptyThenWait = (key: string, cost: number): Caller => {
    q.start(1_000, { at, key })
    return q.start(cost, { at, key, waitMs: 30_000 })
  }
  for (let i = 0; i < 4 * QUOTA_LIMITS.keyQueuesPerSweep; i++) emptyThenWait(`other/${i}`, 250)
  const codes: (number | undefined)[] = []
  for (let round = 0; round < 4; round++) {
    await cluster.advance(730)
    leader.freeze(100)
    await cluster.advance(150)
    const caller = emptyThenWait(`k${round}`, 1)
    await cluster.advance(30)
    leader.freeze(100)
    await cluster.advance(120 + QUOTA_LIMITS.keyWaitTickMs)
    codes.push(caller.result?.code)
  }
  t.strictSame(codes, [OK, OK, OK, OK])
})
