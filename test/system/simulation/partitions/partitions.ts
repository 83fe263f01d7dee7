/** The `partitions` scenario: single changes to a calm group, a race between two counts, and then faults of every kind. */
import type { Prng } from '../env/prng.js'
import type { TakeCluster } from '../takes/cluster.js'
import { MEMBER_FAULTS, MemberFaults } from '../takes/member-faults.js'
import { Fleet } from './fleet.js'
import { ROUND_MS_MAX } from './worker.js'

const COUNTS = [1, 2, 5, 8, 13, 24]
const WORKERS_MAX = 10
const DEFAULT_TTL_MS = 10_000
const SHORT_TTL_MS = 2_000
/** The time that a calm group may take to react to a change. */
const REBALANCE_MS = 2_000
const FAULTY_MS = 40_000
/** The longest fault, in TTLs. Work must hang for several before its worker leaves the group. */
const FAULT_TTLS_MAX = { process: 2, work: 5 }
/** Covers a request's timeout, and the backoff before a client reconnects. */
const RECOVERY_MS = 8_000
/** The longest backoff of work that has thrown. */
const BACKOFF_MS_MAX = 30_000
/** How long a worker whose work failed in those 40 s stays out of the group. It covers a backoff, and the wait after a crash. */
const COOLDOWN_MS_MAX = 60_000

const WORKER_FAULTS = [
  'joins',
  'exits',
  'crashes',
  'pauses',
  'is cut off',
  'throws',
  'hangs',
  'deploys a count',
] as const

export const PARTITION_COVERAGE = [
  ...WORKER_FAULTS.map((fault) => `worker ${fault}`),
  'work throws',
  'work hangs',
  'partition expired under a call',
  'more workers than partitions',
  'more partitions than workers',
  'outdated read beside another count',
  'all members killed',
]

/** A join, an exit and a crash each move only the partitions that must move, and in time. */
async function changeWorkers(fleet: Fleet, rng: Prng): Promise<void> {
  const { count, ttlMs } = fleet.release
  const expect = (what: string, moves: number, withinMs: number): Promise<void> =>
    fleet.expectMoves(moves, what, async () => {
      await fleet.expectBalance(withinMs, what)
      await fleet.cluster.scheduler.sleep(REBALANCE_MS)
    })
  fleet.add()
  await expect('a join', Math.floor(count / fleet.running.length), REBALANCE_MS + ROUND_MS_MAX)
  const leaving = rng.pick(fleet.running)
  const share = leaving.owned.length
  leaving.stop()
  await expect('an exit', share, REBALANCE_MS + ROUND_MS_MAX)
  const crashing = rng.pick(fleet.running)
  crashing.kill()
  await expect('a crash', crashing.owned.length, ttlMs + REBALANCE_MS)
}

/** The old leader stays down for longer than the TTL. */
async function failOver(fleet: Fleet, faults: MemberFaults): Promise<void> {
  const { cluster } = fleet
  for (const fault of ['leader killed', 'leader paused'] as const) {
    await fleet.expectMoves(0, `a failover (${fault})`, async () => {
      const { heal } = faults.begin(fault)
      await cluster.scheduler.sleep(fleet.release.ttlMs + REBALANCE_MS)
      heal()
      await cluster.waitUntilReady()
    })
  }
}

/**
 * A worker reads that all partitions are free, and pauses until another count is running. One worker with that count
 * pauses too, which leaves slots for the first to acquire. Random faults almost never line up like this.
 */
async function raceCounts(fleet: Fleet, rng: Prng): Promise<void> {
  const { cluster } = fleet
  const count = 6 + rng.int(6)
  fleet.release = { count, ttlMs: SHORT_TTL_MS }
  const outdated = fleet.add()
  const isOvertaken = (): boolean => fleet.running.some(({ owned }) => owned.length > 0)
  outdated.onFirstRead = () => void outdated.pauseUntil(isOvertaken)
  await cluster.scheduler.sleep(SHORT_TTL_MS / 2)
  fleet.release = { count: count + rng.pick([-2, 2]), ttlMs: SHORT_TTL_MS }
  fleet.add()
  const slow = fleet.add()
  slow.onFirstRead = () => slow.pause(SHORT_TTL_MS / 2)
  const isRejected = (): boolean => outdated.lastError.includes('still has a holder')
  const untilMs = cluster.scheduler.nowMs + SHORT_TTL_MS + REBALANCE_MS
  while (!isRejected() && cluster.scheduler.nowMs < untilMs) await cluster.scheduler.sleep(20)
  if (isRejected()) cluster.count('outdated read beside another count')
}

/** Resolves when the fault has ended. */
async function injectWorkerFault(fleet: Fleet, rng: Prng): Promise<void> {
  const { cluster, running, release } = fleet
  const { scheduler, members, links } = cluster
  const fault = running.length < 3 ? 'joins' : rng.pick(WORKER_FAULTS)
  const worker = rng.pick(running)
  const isInWork = fault === 'throws' || fault === 'hangs'
  const forMs = rng.between(0, FAULT_TTLS_MAX[isInWork ? 'work' : 'process'] * release.ttlMs)
  cluster.count(`worker ${fault}`)
  switch (fault) {
    case 'joins':
      return void fleet.add()
    case 'exits':
      return worker.stop()
    case 'crashes':
      return worker.kill()
    case 'pauses':
      worker.pause(forMs)
      return scheduler.sleep(forMs)
    case 'is cut off': {
      const direction = rng.pick(['toMember', 'toClient', 'both'] as const)
      const heals = members.map(({ name }) => links.cuts.cut(worker.name, name, direction))
      await scheduler.sleep(forMs)
      for (const heal of heals) heal()
      return
    }
    case 'deploys a count':
      fleet.release = { ...release, count: rng.pick(COUNTS) }
      return deploy(fleet, rng)
    default: {
      // Either all partitions fail on one worker, or one partition fails on all.
      const partition = rng.pick([null, rng.int(worker.count)])
      for (const one of partition === null ? [worker] : running)
        one.workFault = { kind: fault, partition, untilMs: scheduler.nowMs + forMs }
      return scheduler.sleep(forMs)
    }
  }
}

/** Replaces the workers that have an earlier count, one at a time. */
async function deploy(fleet: Fleet, rng: Prng): Promise<void> {
  for (;;) {
    const outdated = fleet.running.filter(({ count }) => count !== fleet.release.count)
    if (outdated.length === 0) return
    fleet.add()
    rng.pick(outdated).stop()
    await fleet.cluster.scheduler.sleep(rng.between(0, 1_000))
  }
}

async function injectClusterFaults(
  cluster: TakeCluster,
  faults: MemberFaults,
  untilMs: number,
  rng: Prng,
): Promise<void> {
  const { scheduler, members, links, engineName } = cluster
  const lasting = (): Promise<void> => scheduler.sleep(rng.between(100, FAULT_TTLS_MAX.process * SHORT_TTL_MS))
  while (scheduler.nowMs < untilMs) {
    await lasting()
    if (rng.chance(0.15)) {
      cluster.count('all members killed')
      for (const member of members) member.crash('killed')
      await lasting()
      for (const member of members) member.start()
    } else {
      const { heal } = faults.begin(rng.pick(MEMBER_FAULTS[engineName]))
      links.replyLossRate = rng.pick([0, 0.1])
      await lasting()
      links.replyLossRate = 0
      heal()
    }
    await cluster.waitUntilReady()
  }
}

/** Once the faults have ended, the group balances, nothing moves any more, and every partition runs. */
async function expectRecovery(fleet: Fleet): Promise<void> {
  const { scheduler } = fleet.cluster
  await scheduler.sleep(RECOVERY_MS + fleet.release.ttlMs)
  await fleet.expectBalance(COOLDOWN_MS_MAX, 'the faults')
  const quietMs = scheduler.nowMs
  await fleet.expectMoves(0, 'a quiet period', async () => {
    await scheduler.sleep(fleet.release.ttlMs + REBALANCE_MS)
    await fleet.expectWithin(BACKOFF_MS_MAX, 'every partition runs', () => {
      const idle = fleet.running.flatMap(({ owned }) => owned).find(({ ranMs }) => ranMs < quietMs)
      return idle === undefined ? null : `${idle.worker} does not run partition ${idle.partition}`
    })
  })
}

export async function runPartitions(cluster: TakeCluster, rng: Prng): Promise<void> {
  const { scheduler } = cluster
  const faults = new MemberFaults(cluster, rng.fork())
  const fleet = new Fleet(cluster, rng.fork())
  await cluster.start()

  const [count, workers] = [rng.pick(COUNTS), 2 + rng.int(WORKERS_MAX - 2)]
  fleet.release = { count, ttlMs: DEFAULT_TTL_MS }
  for (let i = 0; i < workers; i++) fleet.add()
  await scheduler.sleep(2 * REBALANCE_MS)
  await fleet.expectBalance(0, 'a cold start')
  await failOver(fleet, faults)
  await changeWorkers(fleet, rng)
  await fleet.stop()
  // A worker that crashed without partitions may still be a member, and new workers wait for ten TTLs after that.
  await scheduler.sleep(11 * DEFAULT_TTL_MS)

  await raceCounts(fleet, rng)
  const untilMs = scheduler.nowMs + FAULTY_MS
  const injected = [injectClusterFaults(cluster, faults, untilMs, rng.fork())]
  while (scheduler.nowMs < untilMs) {
    injected.push(injectWorkerFault(fleet, rng))
    await scheduler.sleep(rng.between(0, SHORT_TTL_MS))
  }
  await Promise.all([...injected, deploy(fleet, rng)])
  await expectRecovery(fleet)
  await fleet.stop()
}
