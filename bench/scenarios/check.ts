/** Compares `lease.remainingMs()`, the check on a service's critical path, with the two clock reads that it needs. */
import { createClient } from '@leasehold/client'
import { BENCH } from '../limits.js'
import { median } from '../measure/latency.js'
import type { Scenario } from '../scenario.js'

const ROUNDS = 60
const WARM_ROUNDS = 10
const CALLS = 20_000

/** Returns nanoseconds per call. The sum keeps the calls from being optimized away. */
function timeCalls(call: () => number): number {
  let sum = 0
  const startMs = performance.now()
  for (let i = 0; i < CALLS; i++) sum += call()
  const ns = ((performance.now() - startMs) * 1e6) / CALLS
  if (!(sum > 0)) throw new Error('the lease was lost')
  return ns
}

export const check: Scenario = {
  name: 'check',
  about: 'lease.remainingMs() compared with one performance.now() and one Date.now()',
  repeats: BENCH.repeats,
  async run(bench) {
    const server = await bench.startServer()
    const client = createClient({ endpoints: [server.url], name: 'bench-check' })
    try {
      const lease = await client.acquire('bench/check', { ttl: '1h' })
      const checks: number[] = []
      const clocks: number[] = []
      for (let round = -WARM_ROUNDS; round < ROUNDS; round++) {
        const checkNs = timeCalls(() => lease.remainingMs())
        const clockNs = timeCalls(() => performance.now() + Date.now())
        if (round < 0) continue
        checks.push(checkNs)
        clocks.push(clockNs)
      }
      await lease.release()
      bench.note(`${ROUNDS} rounds of ${CALLS} calls each, alternating. The ratio is the median over rounds.`)
      return [
        { name: 'remainingMs()', value: median(checks), unit: 'ns' },
        { name: 'performance.now() and Date.now()', value: median(clocks), unit: 'ns' },
        {
          name: 'remainingMs() / clock reads',
          value: median(checks.map((ns, i) => ns / clocks[i]!)),
          unit: 'x',
          target: { sense: 'at most', times: 3, of: 'absolute' },
        },
      ]
    } finally {
      await client.close()
    }
  },
}
