/** Measures uncontended leases: acquire and release of distinct names through the client library. */
import { type Client, createClient, type Lease } from '@leasehold/client'
import { BENCH } from '../limits.js'
import { closedLoop, type Done, openLoop, type Unit } from '../load/driver.js'
import { costFigures, measureCpu } from '../measure/cpu.js'
import type { Scenario } from '../scenario.js'
import { checkAndNoteLoads, singleServerTarget } from './notes.js'

const IN_FLIGHT = 512
const KINDS = ['acquire', 'release'] as const
const ACQUIRED = 0
const RELEASED = 1

/** Each virtual user acquires a new name and releases it in turn, so every unit is one committed command. */
function acquireAndRelease(clients: readonly Client[], label: string): Unit {
  const held: (Lease | undefined)[] = []
  let next = 0
  return (user: number, done: Done) => {
    const lease = held[user]
    if (lease !== undefined) {
      held[user] = undefined
      lease.release().then(
        () => done(true, RELEASED),
        () => done(false, RELEASED),
      )
      return
    }
    clients[user % clients.length]!.acquire(`bench/lease/${label}/${next++}`, { ttl: '1m' }).then(
      (granted) => {
        held[user] = granted
        done(true, ACQUIRED)
      },
      () => done(false, ACQUIRED),
    )
  }
}

export const lease: Scenario = {
  name: 'lease',
  about: 'acquire and release of distinct names',
  repeats: BENCH.repeats,
  async run(bench) {
    const { seconds } = bench
    const server = await bench.startServer()
    const clients = Array.from({ length: BENCH.connections }, (_, i) =>
      createClient({ endpoints: [server.url], name: `bench-lease-${i}` }),
    )
    const load = (inFlight: number) => {
      const unit = acquireAndRelease(clients, `closed-${inFlight}`)
      return closedLoop({ unit, kinds: KINDS, inFlight, seconds })
    }
    try {
      // One request in flight is too little to warm up a new server's JIT, so the 64 run first.
      const some = await load(64)
      await bench.measureBaseline()
      const single = await load(1)
      await bench.measureBaseline()
      const cost = await measureCpu(server, () => load(IN_FLIGHT))
      const full = cost.load
      await bench.measureBaseline()
      const unit = acquireAndRelease(clients, 'open')
      const ratePerS = Math.max(1, full.perS / 2)
      const half = await openLoop({ unit, kinds: KINDS, ratePerS, inFlightMax: 4 * IN_FLIGHT, seconds })
      checkAndNoteLoads(bench, 'the client library', [single, some, full, half])
      bench.note(
        'A command is one committed and acknowledged acquire or release. The 64-in-flight load runs first and warms up the server.',
      )
      return [
        {
          name: 'acquire, 1 in flight, p50',
          value: single.byKind.acquire!.p50,
          unit: 'ms',
          target: { sense: 'at most', times: bench.members === 1 ? 2.5 : 3.5, of: 'synced batch + round trip' },
        },
        { name: 'acquire, 1 in flight, p99', value: single.byKind.acquire!.p99, unit: 'ms' },
        { name: 'release, 1 in flight, p50', value: single.byKind.release!.p50, unit: 'ms' },
        { name: 'commands, 64 in flight', value: some.perS, unit: '/s' },
        { name: 'acquire, 64 in flight, p50', value: some.byKind.acquire!.p50, unit: 'ms' },
        { name: 'acquire, 64 in flight, p99', value: some.byKind.acquire!.p99, unit: 'ms' },
        {
          name: `commands, ${IN_FLIGHT} in flight`,
          value: full.perS,
          unit: '/s',
          ...singleServerTarget(bench, { sense: 'at least', times: 12, of: '1 / synced batch' }),
        },
        { name: `acquire, ${IN_FLIGHT} in flight, p50`, value: full.byKind.acquire!.p50, unit: 'ms' },
        { name: `acquire, ${IN_FLIGHT} in flight, p99`, value: full.byKind.acquire!.p99, unit: 'ms' },
        ...costFigures(cost, 'command'),
        { name: 'open loop at 50% of peak, p50', value: half.latency.p50, unit: 'ms' },
        { name: 'open loop at 50% of peak, p99', value: half.latency.p99, unit: 'ms' },
        { name: 'open loop start delay, p99', value: half.late.p99, unit: 'ms' },
      ]
    } finally {
      await Promise.all(clients.map((client) => client.close()))
    }
  },
}
