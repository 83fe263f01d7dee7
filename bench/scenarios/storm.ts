/**
 * Measures how fast a member recovers from a temporary loss of CPU. A backlog or a retry storm could keep it
 * overloaded, so the scenario runs twice: with library clients, and with naive clients that retry without backoff.
 */

import { Fleet } from '../clients/fleet.js'
import { Keepers } from '../clients/library-holders.js'
import { RetryStorm } from '../clients/retry-storm.js'
import { type Callers, courseFigures, type DisturbedLoad, goodputPicture, takeCourse } from '../load/disturbed-load.js'
import { closedLoop } from '../load/driver.js'
import { ENDS } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { CpuLimit, cpuLimitMissing } from '../system/cpu-limit.js'
import { skips } from './notes.js'

const CORES = 0.5
/** Fraction of CORES that remains during the fault. */
const LEFT = 0.4
/** Length of the fault, as a multiple of --seconds. */
const LASTS = 2
/** Offered load, as a fraction of capacity. */
const OFFERED = 0.7
const CLIENTS = 200
/** Several per client. With fewer, the measured capacity is so low that larger batches alone absorb the fault. */
const IN_FLIGHT = 1_024
const LEASES = 200

interface Kind {
  readonly name: string
  readonly open: (urls: readonly string[], count: number, name: string) => Promise<Callers>
  /** Target for the recovery time, from the end of the fault. */
  readonly backS: number
  /** Length of the phase after the fault, as a multiple of --seconds. */
  readonly watched: number
}

const KINDS: readonly Kind[] = [
  { name: 'library', open: Fleet.open, backS: 10, watched: 3 },
  { name: 'naive', open: RetryStorm.open, backS: 30, watched: 7 },
]

interface Scene {
  readonly cluster: Cluster
  readonly limit: CpuLimit
  readonly keepers: Keepers
}

/** The interval over which goodput is averaged: a fifth of --seconds. */
const stretchMsOf = ({ seconds }: Bench): number => seconds * 200

async function weather(
  bench: Bench,
  { cluster, limit, keepers }: Scene,
  kind: Kind,
): Promise<[Figure[], DisturbedLoad]> {
  const { seconds, shrink, say } = bench
  const callers = await kind.open(cluster.urls, Math.ceil(CLIENTS / shrink), `storm-${kind.name}`)
  try {
    const able = await closedLoop({
      unit: callers.cycle,
      inFlight: Math.ceil(IN_FLIGHT / shrink),
      seconds,
      warmSeconds: seconds,
      kinds: ENDS,
    })
    say(`${kind.name}: capacity ${Math.round(able.perS)} cycles/s (p99 ${able.latency.p99.toFixed(0)} ms)`)
    const course = await takeCourse({
      callers,
      keepers,
      ratePerS: OFFERED * able.perS,
      seconds: [seconds, LASTS * seconds, kind.watched * seconds],
      begin: async () => limit.set(LEFT * CORES),
      end: async () => limit.set(CORES),
    })
    const judged = { sinceMs: course.endedMs, backS: kind.backS, untilMs: course.overMs, stretchMs: stretchMsOf(bench) }
    const ability: Figure = { name: `${kind.name}: capacity C, acquire/release cycles`, value: able.perS, unit: '/s' }
    const felt: Figure = {
      name: `${kind.name}: goodput during the fault / offered (confirms overload)`,
      value: course.goodput.perS(course.beganMs, course.endedMs) / (OFFERED * able.perS),
      unit: 'x',
      target: { sense: 'at most', times: 0.9, of: 'absolute' },
    }
    return [[ability, felt, ...courseFigures(kind.name, course, judged)], course]
  } finally {
    await callers.close()
  }
}

export const storm: Scenario = {
  name: 'storm',
  about: 'goodput recovery after a member temporarily loses CPU, with library and naive clients',
  repeats: 1,
  apart: true,
  async run(bench) {
    if (skips(bench, cpuLimitMissing())) return []
    const cluster = await bench.startCluster()
    const warm = await Fleet.open(cluster.urls, 8, 'storm-warm')
    // Warm up the JIT before limiting the CPU, so that compilation does not lower the measured capacity.
    await closedLoop({ unit: warm.cycle, inFlight: IN_FLIGHT, seconds: bench.seconds })
    await warm.close()
    const count = Math.ceil(LEASES / bench.shrink)
    const keepers = await Keepers.start(cluster.urls, count)
    const limit = new CpuLimit(cluster.servers[0]!.pid, CORES)
    try {
      const all: Figure[] = []
      const courses = new Map<string, DisturbedLoad>()
      for (const kind of KINDS) {
        const [figures, course] = await weather(bench, { cluster, limit, keepers }, kind)
        all.push(...figures)
        courses.set(kind.name, course)
      }
      bench.draw(goodputPicture('Goodput during a temporary loss of CPU', courses, stretchMsOf(bench)))
      bench.note(
        `The member is limited to ${CORES} cores, and to ${LEFT}x that for ${LASTS * bench.seconds} s. Capacity C is measured with ${IN_FLIGHT} cycles in flight. An open loop then offers ${OFFERED} x C ` +
          `through ${Math.ceil(CLIENTS / bench.shrink)} connections, while ${count} leases are held. Naive clients retry immediately, up to four times, after a rejection or a 1 s timeout.`,
      )
      return all
    } finally {
      limit.release()
      await keepers.close()
    }
  },
}
