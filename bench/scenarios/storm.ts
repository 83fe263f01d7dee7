/**
 * Measures how fast a member recovers from a temporary loss of CPU. A backlog or a retry storm could keep it
 * overloaded, so the scenario runs twice: with library clients, and with naive clients that retry without backoff.
 */

import { Fleet } from '../clients/fleet.js'
import { LibraryHolders } from '../clients/library-holders.js'
import { RetryStorm } from '../clients/retry-storm.js'
import {
  type Callers,
  type DisturbedLoad,
  goodputChart,
  recoveryFigures,
  runDisturbedLoad,
} from '../load/disturbed-load.js'
import { closedLoop } from '../load/driver.js'
import { OUTCOMES } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { CpuLimit, cpuLimitUnavailable } from '../system/cpu-limit.js'
import { skipIfUnavailable } from './notes.js'

const CORES = 0.5
/** Fraction of CORES that remains during the fault. */
const FAULT_CPU_FRACTION = 0.4
/** Length of the fault, as a multiple of --seconds. */
const FAULT_FACTOR = 2
/** Offered load, as a fraction of capacity. */
const OFFERED = 0.7
const CLIENTS = 200
/** Several per client. With fewer, the measured capacity is so low that larger batches alone absorb the fault. */
const IN_FLIGHT = 1_024
const LEASES = 200

interface ClientKind {
  readonly name: string
  readonly open: (urls: readonly string[], count: number, name: string) => Promise<Callers>
  /** Target for the recovery time, from the end of the fault. */
  readonly recoveryTargetS: number
  /** Length of the phase after the fault, as a multiple of --seconds. */
  readonly afterFactor: number
}

const KINDS: readonly ClientKind[] = [
  { name: 'library', open: Fleet.open, recoveryTargetS: 10, afterFactor: 3 },
  { name: 'naive', open: RetryStorm.open, recoveryTargetS: 30, afterFactor: 7 },
]

interface Fixture {
  readonly cluster: Cluster
  readonly limit: CpuLimit
  readonly holders: LibraryHolders
}

/** The interval over which goodput is averaged: a fifth of --seconds. */
const goodputIntervalMs = ({ seconds }: Bench): number => seconds * 200

async function runFault(
  bench: Bench,
  { cluster, limit, holders }: Fixture,
  kind: ClientKind,
): Promise<[Figure[], DisturbedLoad]> {
  const { seconds, shrink, progress } = bench
  const callers = await kind.open(cluster.urls, Math.ceil(CLIENTS / shrink), `storm-${kind.name}`)
  try {
    const capacity = await closedLoop({
      unit: callers.cycle,
      inFlight: Math.ceil(IN_FLIGHT / shrink),
      seconds,
      warmSeconds: seconds,
      kinds: OUTCOMES,
    })
    progress(`${kind.name}: capacity ${Math.round(capacity.perS)} cycles/s (p99 ${capacity.latency.p99.toFixed(0)} ms)`)
    const load = await runDisturbedLoad({
      callers,
      holders,
      ratePerS: OFFERED * capacity.perS,
      seconds: [seconds, FAULT_FACTOR * seconds, kind.afterFactor * seconds],
      injectFault: async () => limit.set(FAULT_CPU_FRACTION * CORES),
      healFault: async () => limit.set(CORES),
    })
    const criteria = {
      sinceMs: load.faultEndMs,
      recoveryTargetS: kind.recoveryTargetS,
      untilMs: load.untilMs,
      intervalMs: goodputIntervalMs(bench),
    }
    const capacityFigure: Figure = {
      name: `${kind.name}: capacity C, acquire/release cycles`,
      value: capacity.perS,
      unit: '/s',
    }
    const overloadFigure: Figure = {
      name: `${kind.name}: goodput during the fault / offered (confirms overload)`,
      value: load.goodput.perS(load.faultStartMs, load.faultEndMs) / (OFFERED * capacity.perS),
      unit: 'x',
      target: { sense: 'at most', times: 0.9, of: 'absolute' },
    }
    return [[capacityFigure, overloadFigure, ...recoveryFigures(kind.name, load, criteria)], load]
  } finally {
    await callers.close()
  }
}

export const storm: Scenario = {
  name: 'storm',
  about: 'goodput recovery after a member temporarily loses CPU, with library and naive clients',
  repeats: 1,
  optIn: true,
  async run(bench) {
    if (skipIfUnavailable(bench, cpuLimitUnavailable())) return []
    const cluster = await bench.startCluster()
    const warm = await Fleet.open(cluster.urls, 8, 'storm-warm')
    // Warm up the JIT before limiting the CPU, so that compilation does not lower the measured capacity.
    await closedLoop({ unit: warm.cycle, inFlight: IN_FLIGHT, seconds: bench.seconds })
    await warm.close()
    const count = Math.ceil(LEASES / bench.shrink)
    const holders = await LibraryHolders.start(cluster.urls, count)
    const limit = new CpuLimit(cluster.servers[0]!.pid, CORES)
    try {
      const all: Figure[] = []
      const loads = new Map<string, DisturbedLoad>()
      for (const kind of KINDS) {
        const [figures, load] = await runFault(bench, { cluster, limit, holders }, kind)
        all.push(...figures)
        loads.set(kind.name, load)
      }
      bench.addChart(goodputChart('Goodput during a temporary loss of CPU', loads, goodputIntervalMs(bench)))
      bench.note(
        `The member is limited to ${CORES} cores, and to ${FAULT_CPU_FRACTION}x that for ${FAULT_FACTOR * bench.seconds} s. Capacity C is measured with ${IN_FLIGHT} cycles in flight. An open loop then offers ${OFFERED} x C ` +
          `through ${Math.ceil(CLIENTS / bench.shrink)} connections, while ${count} leases are held. Naive clients retry immediately, up to four times, after a rejection or a 1 s timeout.`,
      )
      return all
    } finally {
      limit.release()
      await holders.close()
    }
  },
}
