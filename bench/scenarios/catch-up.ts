/**
 * Measures how fast a restarted follower catches up on 500,000 missed commands while the cluster runs at 30% of its
 * capacity, and how that affects client latency.
 */

import { BENCH } from '../limits.js'
import { closedLoop, openLoop } from '../load/driver.js'
import { fill } from '../load/fill.js'
import { Latency } from '../measure/latency.js'
import { rawCycles, setupCycles } from '../raw/cycles.js'
import { openSessions } from '../raw/session.js'
import type { Scenario } from '../scenario.js'
import type { ServerProcess } from '../system/server.js'
import { checkAndNoteLoads } from './notes.js'

const MISSED_COMMANDS = 500_000
const COMMANDS_PER_CYCLE = 2
const IN_FLIGHT = 512
const SHARE = 0.3
const POLL_MS = 50
const CATCH_UP_MS_MAX = 600_000

interface View {
  readonly commitIndex: number
  readonly members: readonly { readonly id: string; readonly appliedIndex: number | null }[]
}

const fetchView = async (server: ServerProcess): Promise<View | null> =>
  fetch(`${server.url}/v1/cluster`).then(
    async (response) => (response.ok ? ((await response.json()) as View) : null),
    () => null,
  )

/** Resolves once the follower has applied what the leader had committed a moment before. */
async function waitForCatchUp(follower: ServerProcess, leader: ServerProcess): Promise<void> {
  const untilMs = performance.now() + CATCH_UP_MS_MAX
  while (performance.now() < untilMs) {
    const committed = (await fetchView(leader))?.commitIndex ?? Number.POSITIVE_INFINITY
    const own = (await fetchView(follower))?.members.find(({ id }) => id === follower.name)?.appliedIndex ?? -1
    if (own >= committed) return
    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
  }
  throw new Error(`${follower.name} did not catch up`)
}

export const catchup: Scenario = {
  name: 'catchup',
  about: 'a restarted follower catches up on 500,000 commands under load',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    if (bench.members === 1) throw new RangeError('catchup needs a follower: use --members 3')
    const cluster = await bench.startCluster()
    const leader = await cluster.leader()
    const follower = cluster.servers.find((server) => server !== leader)!
    const sessions = await openSessions(leader.url, BENCH.connections, 'bench-catchup')
    const { seconds } = bench
    try {
      const full = await closedLoop({ unit: rawCycles(sessions, 'bench/full'), inFlight: IN_FLIGHT, seconds })
      const options = { ratePerS: Math.max(1, full.perS * SHARE), inFlightMax: 4 * IN_FLIGHT, seconds }
      const before = await openLoop({ ...options, unit: rawCycles(sessions, 'bench/before') })
      await bench.measureBaseline()
      await follower.kill()
      const cycles = Math.ceil(MISSED_COMMANDS / COMMANDS_PER_CYCLE / bench.shrink)
      await fill(cycles, IN_FLIGHT, setupCycles(sessions, 'bench/missed'))
      bench.progress(`${cycles * COMMANDS_PER_CYCLE} commands missed`)
      const startMs = performance.now()
      follower.respawn()
      let caughtUpMs = 0
      const caughtUp = waitForCatchUp(follower, leader).then(() => {
        caughtUpMs = performance.now()
      })
      const during = new Latency()
      const observe = (intendedMs: number, latencyMs: number) => {
        if (caughtUpMs === 0 || intendedMs < caughtUpMs) during.record(latencyMs)
      }
      for (let round = 0; caughtUpMs === 0; round++) {
        const unit = rawCycles(sessions, `bench/during/${round}`)
        checkAndNoteLoads(bench, 'raw sessions', [await openLoop({ ...options, unit, observe, warmSeconds: 0 })])
      }
      await caughtUp
      const p99Ms = during.percentiles().p99
      bench.note('All load goes to the leader. The open loops run at 30% of the closed-loop throughput.')
      return [
        { name: `cycles, ${IN_FLIGHT} in flight, all members up`, value: full.perS, unit: '/s' },
        { name: 'catch-up time', value: (caughtUpMs - startMs) / 1_000, unit: 's' },
        { name: 'cycle p99, all members up', value: before.latency.p99, unit: 'ms' },
        { name: 'cycle p99, during catch-up', value: p99Ms, unit: 'ms' },
        {
          name: 'p99 during catch-up / before',
          value: p99Ms / before.latency.p99,
          unit: 'x',
          target: { sense: 'at most', times: 2, of: 'absolute' },
        },
      ]
    } finally {
      for (const session of sessions) session.close()
    }
  },
}
