/** When a paused leader's read barrier counts as a confirmation. test/server/quota/keyed/paused-leader.long.ts uses real logs. */
import { setImmediate as nextIteration } from 'node:timers/promises'
import type { ReplicatedLog } from '#server/log/index.js'
import { PauseGuard } from '#server/replica/time/pause-guard.js'
import t from '#tap'

const RESUMED_MS = 1_000
const NEVER = Number.NEGATIVE_INFINITY

async function resumeLeader(readBarrier: () => Promise<void> = async () => {}) {
  const status = { term: 1, peers: [1, 2, 3] }
  const log = { leading: true, transferring: false, transfers: 0, status, readBarrier }
  const guard = new PauseGuard(log as unknown as ReplicatedLog, 0)
  guard.tick(RESUMED_MS)
  await nextIteration()
  return { guard, log }
}

t.test('a confirmation counts for 600 ms from the start of its barrier', async (t) => {
  const { guard } = await resumeLeader()
  const confirmed = [0, 600, 601].map((ageMs) => guard.confirmedAtMs(RESUMED_MS + ageMs))
  t.strictSame(confirmed, [RESUMED_MS, RESUMED_MS, NEVER])
})

t.test('a barrier that is pending or has failed confirms nothing', async (t) => {
  for (const barrier of [() => new Promise<void>(() => {}), () => Promise.reject(new Error('no quorum'))])
    t.equal((await resumeLeader(barrier)).guard.confirmedAtMs(RESUMED_MS), NEVER)
})

t.test('stepping down, a new term and a transfer each end a confirmation', async (t) => {
  for (const change of [{ leading: false }, { status: { term: 2 } }, { transfers: 1 }]) {
    const { guard, log } = await resumeLeader()
    Object.assign(log, change)
    t.equal(guard.confirmedAtMs(RESUMED_MS), NEVER, JSON.stringify(change))
  }
})
