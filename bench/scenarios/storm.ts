/**
 * A member has less of its processor for a while, and then as much as before: how soon it serves as before. What could keep it from that is what has piled
 * up, and those who ask again and again. So it is done twice: with clients of the library, and with some that were written in a hurry.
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
/** What is left of it in the storm, which lasts so many times `seconds`. */
const LEFT = 0.4
const LASTS = 2
/** Of what the member can do. */
const OFFERED = 0.7
const CLIENTS = 200
/** Several for each client. With fewer, C is so low that larger batches alone weather the storm. */
const IN_FLIGHT = 1_024
const LEASES = 200

interface Kind {
  readonly name: string
  readonly open: (urls: readonly string[], count: number, name: string) => Promise<Callers>
  /** So long after the storm all is to be as before; */
  readonly backS: number
  /** and so many times `seconds` it is looked for. */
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

/** What is judged stretch by stretch, of a run with this many `seconds`. */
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
    say(`${kind.name}: can do ${Math.round(able.perS)} cycles/s (p99 ${able.latency.p99.toFixed(0)} ms)`)
    const course = await takeCourse({
      callers,
      keepers,
      ratePerS: OFFERED * able.perS,
      seconds: [seconds, LASTS * seconds, kind.watched * seconds],
      begin: async () => limit.set(LEFT * CORES),
      end: async () => limit.set(CORES),
    })
    const judged = { sinceMs: course.endedMs, backS: kind.backS, untilMs: course.overMs, stretchMs: stretchMsOf(bench) }
    const ability: Figure = { name: `${kind.name}: C, cycles of acquire and release`, value: able.perS, unit: '/s' }
    const felt: Figure = {
      name: `${kind.name}: it was a storm: goodput meanwhile / offered`,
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
  about: 'how soon a member serves as before that had less of its processor for a while',
  repeats: 1,
  apart: true,
  async run(bench) {
    if (skips(bench, cpuLimitMissing())) return []
    const cluster = await bench.startCluster()
    const warm = await Fleet.open(cluster.urls, 8, 'storm-warm')
    // Its code is compiled while it has the processor: that is no part of what a slow one can do.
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
      bench.draw(goodputPicture('A member has less of its processor for a while', courses, stretchMsOf(bench)))
      bench.note(
        `The member has ${CORES} of a core, and ${LEFT} of that for ${LASTS * bench.seconds} s. C: ${IN_FLIGHT} cycles in flight. Then an open loop at ${OFFERED} x C, ` +
          `through ${Math.ceil(CLIENTS / bench.shrink)} connections, beside ${count} leases that are held. "naive": what is refused, or not answered within a second, is asked again at once, up to four times.`,
      )
      return all
    } finally {
      limit.release()
      await keepers.close()
    }
  },
}
