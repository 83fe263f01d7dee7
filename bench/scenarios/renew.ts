/** Measures lease renewals. Uses raw sessions, because the library renews only after half of the TTL. */

import { BENCH } from '../limits.js'
import { closedLoop, openLoop } from '../load/driver.js'
import { costFigures, measureCpu } from '../measure/cpu.js'
import { RawLeases } from '../raw/leases.js'
import { openSessions } from '../raw/session.js'
import type { Scenario } from '../scenario.js'
import { checkAndNoteLoads, singleServerTarget } from './notes.js'

const IN_FLIGHT = 512
const TTL_MS = 3_600_000

export const renew: Scenario = {
  name: 'renew',
  about: 'renewals of held leases, over raw sessions',
  repeats: BENCH.repeats,
  async run(bench) {
    const server = await bench.startServer()
    const sessions = await openSessions(server.url, BENCH.connections, 'bench-renew')
    try {
      const leases = new RawLeases(sessions, IN_FLIGHT, 'bench/renew/', 24)
      await leases.acquireAll(IN_FLIGHT, () => TTL_MS)
      const { seconds } = bench
      const single = await closedLoop({ unit: leases.renewals(), inFlight: 1, seconds })
      await bench.measureBaseline()
      const cost = await measureCpu(server, () => closedLoop({ unit: leases.renewals(), inFlight: IN_FLIGHT, seconds }))
      const full = cost.load
      await bench.measureBaseline()
      const ratePerS = Math.max(1, full.perS / 2)
      const half = await openLoop({ unit: leases.renewals(), ratePerS, inFlightMax: 4 * IN_FLIGHT, seconds })
      checkAndNoteLoads(bench, 'raw sessions', [single, full, half])
      return [
        { name: '1 in flight, p50', value: single.latency.p50, unit: 'ms' },
        { name: '1 in flight, p99', value: single.latency.p99, unit: 'ms' },
        {
          name: `${IN_FLIGHT} in flight`,
          value: full.perS,
          unit: '/s',
          ...singleServerTarget(bench, { sense: 'at least', times: 15, of: '1 / synced batch' }),
        },
        { name: `${IN_FLIGHT} in flight, p50`, value: full.latency.p50, unit: 'ms' },
        { name: `${IN_FLIGHT} in flight, p99`, value: full.latency.p99, unit: 'ms' },
        ...costFigures(cost, 'renewal'),
        { name: 'open loop at 50% of peak, p50', value: half.latency.p50, unit: 'ms' },
        { name: 'open loop at 50% of peak, p99', value: half.latency.p99, unit: 'ms' },
        { name: 'open loop start delay, p99', value: half.late.p99, unit: 'ms' },
      ]
    } finally {
      for (const session of sessions) session.close()
    }
  },
}
