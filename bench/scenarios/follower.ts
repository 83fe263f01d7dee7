/** Compares per-key decisions at the leader of three members with those at a follower, which must ask the leader. */
import { createClient } from '@leasehold/client'
import { BENCH } from '../limits.js'
import { closedLoad, loadFigures, measureSteady } from '../load/steady-load.js'
import { openSessions } from '../raw/session.js'
import { customerKeys, rawTakes } from '../raw/takes.js'
import type { Figure } from '../report/report.js'
import type { Scenario } from '../scenario.js'

const QUOTA = 'bench/per-key'
/** Enough keys that none reaches its limit, since a follower can repeat a denial without asking. */
const KEYS = 10_000
const LIMIT = { tokens: 100, perMs: 1_000, burst: 100 }

export const follower: Scenario = {
  name: 'follower',
  about: 'per-key decisions at the leader and at a follower',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const cluster = await bench.startCluster()
    const leader = await cluster.leader()
    const servers = [leader, ...cluster.servers.filter((server) => server !== leader).slice(0, 1)]
    const client = createClient({ endpoints: [leader.url], name: 'bench-follower' })
    await client.setQuota(QUOTA, { bandwidths: [LIMIT], perKey: true }).finally(() => client.close())
    const sessions = await Promise.all(servers.map(({ url }) => openSessions(url, BENCH.connections, 'bench-follower')))
    const pids = cluster.servers.map(({ pid }) => pid)
    const keys = customerKeys(KEYS)
    const figures: Figure[] = []
    try {
      for (const inFlight of [64, 1]) {
        const loads = sessions.map((some, i) => {
          const name = `${i === 0 ? 'leader' : 'follower'}: decisions, ${inFlight} in flight`
          return closedLoad(name, pids, rawTakes(some, QUOTA, keys), inFlight)
        })
        figures.push(...(await measureSteady(bench, loads)).flatMap((one, i) => loadFigures(loads[i]!.name, one)))
      }
      bench.note(`Raw sessions cycle through ${KEYS} keys. Server CPU is that of all members.`)
      return figures
    } finally {
      for (const session of sessions.flat()) session.close()
    }
  },
}
