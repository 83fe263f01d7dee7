/**
 * Runs the same lock workload on Leasehold and its competitors, which all run at once, with their data on the same
 * volume. Load goes to the leader unless a figure says otherwise. A competitor that is not installed is skipped.
 */

import type { Competitor, CompetitorCluster } from '../competitors/competitor.js'
import { etcd } from '../competitors/etcd.js'
import { COMPETITORS } from '../competitors/index.js'
import { leaseholdCluster, leaseholdOnEtcd, leaseholdSingle } from '../competitors/leasehold.js'
import { redis } from '../competitors/redis.js'
import { zookeeper } from '../competitors/zookeeper.js'
import { BENCH } from '../limits.js'
import { openLoop, type Unit } from '../load/driver.js'
import { underOneLeader } from '../load/one-leader.js'
import { compare, type Pair } from '../load/side-by-side.js'
import { closedLoad, type Load } from '../load/steady-load.js'
import { Latency } from '../measure/latency.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { isInstalled } from './notes.js'

/** Cycles per second in the open loop: a rate that every service sustains. */
const FIXED_RATE_PER_S = 1_000
const IN_FLIGHT_MAX = 512
const COLD_CYCLES = 1_000
/** The saturating load runs this many times longer than the others, so that a round spans several slow cycles. */
const SATURATED_FACTOR = 2.5

/** Each service is in one pair, so that a published load has one figure for it. */
export const LOCK_PAIRS = {
  onEtcd: [leaseholdOnEtcd.name, etcd.name],
  onRaft: [leaseholdCluster.name, zookeeper.name],
  single: [leaseholdSingle.name, redis.name],
} as const satisfies Record<string, Pair>

interface Service {
  readonly name: string
  readonly cluster: CompetitorCluster
  readonly pids: readonly number[]
  readonly cycles: Unit
}

async function start(bench: Bench, competitor: Competitor): Promise<Service> {
  const cluster = bench.own(await competitor.start(bench.parent, BENCH.connections, { profile: bench.profile }))
  bench.note(competitor.about)
  const pids = [...cluster.pids, ...(cluster.storePids ?? [])]
  return { name: competitor.name, cluster, pids, cycles: cluster.cycles('bench') }
}

async function measureWarm(bench: Bench, services: readonly Service[]): Promise<Figure[]> {
  const { seconds, progress } = bench
  const clusters = new Map(
    services.flatMap(({ name, cluster }) => (cluster.elections ? [[name, cluster.elections]] : [])),
  )
  const measure = (workload: string, loads: readonly Load[], length = seconds): Promise<Figure[]> =>
    underOneLeader(bench, workload, clusters, async () => {
      for (const { cluster } of services) await cluster.followLeader?.()
      return compare({ seconds: length, progress }, { workload, loads, pairs: Object.values(LOCK_PAIRS) })
    })
  const closed = async (
    what: string,
    inFlight: number,
    unitOf: (service: Service) => Unit | Promise<Unit | null> | undefined,
  ): Promise<Figure[]> => {
    const loads: Load[] = []
    for (const service of services) {
      const unit = await unitOf(service)
      if (unit) loads.push(closedLoad(service.name, service.pids, unit, inFlight))
    }
    return measure(`${what}, ${inFlight} in flight`, loads)
  }
  // Most compilation happens in the first warm-up. A JVM plateaus for seconds, so its windows are the longest.
  const saturated = services.map(
    ({ name, pids, cycles }): Load => ({
      ...closedLoad(name, pids, cycles, IN_FLIGHT_MAX),
      windowSeconds: (name === zookeeper.name ? 2 : 0.75) * seconds,
    }),
  )
  const open = services.map(
    ({ name, pids, cycles }): Load => ({
      name,
      pids,
      main: 'p50',
      run: (window) => openLoop({ unit: cycles, ratePerS: FIXED_RATE_PER_S, inFlightMax: IN_FLIGHT_MAX, ...window }),
    }),
  )
  const published = [
    ...(await measure(`cycles, ${IN_FLIGHT_MAX} in flight`, saturated, SATURATED_FACTOR * seconds)),
    ...(await closed('cycles', 64, ({ cycles }) => cycles)),
    ...(await closed('cycles', 1, ({ cycles }) => cycles)),
    ...(await closed('renewals', IN_FLIGHT_MAX, ({ cluster }) => cluster.renewals(IN_FLIGHT_MAX))),
  ]
  if (bench.publishedOnly) return published
  return [
    ...published,
    ...(await measure('cycles, open loop', open)),
    ...(await closed('cycles at a follower', 1, ({ cluster }) => cluster.followerCycles?.('follower'))),
  ]
}

/** Times the first cycles of new servers, one at a time. The driver is also cold, but only in the first repeat. */
async function measureCold(bench: Bench, { name, cycles }: Service): Promise<Figure[]> {
  const latency = new Latency()
  while (latency.count < COLD_CYCLES / bench.shrink) {
    const startMs = performance.now()
    if (!(await new Promise<boolean>((resolve) => cycles(0, resolve)))) throw new Error(`${name}: a cold cycle failed`)
    latency.record(performance.now() - startMs)
  }
  return (['p50', 'p99'] as const).map((at) => ({
    name: `${name}: cold cycles, ${at}`,
    value: latency.percentiles()[at],
    unit: 'ms',
  }))
}

export const peers: Scenario = {
  name: 'peers',
  about: 'the same lock workload on Leasehold, etcd, ZooKeeper and Redis',
  repeats: BENCH.repeats,
  async run(bench) {
    const figures: Figure[] = []
    const services: Service[] = []
    for (const competitor of COMPETITORS.filter((one) => isInstalled(bench, one))) {
      const service = await start(bench, competitor)
      services.push(service)
      if (!bench.publishedOnly) figures.push(...(await measureCold(bench, service)))
    }
    figures.push(...(await measureWarm(bench, services)))
    bench.note(
      `${BENCH.connections} connections per service, from one driver process. The open loop offers ${FIXED_RATE_PER_S} cycles/s. ` +
        `Cold cycles are the first ${Math.ceil(COLD_CYCLES / bench.shrink)} after a start. Driver CPU is in percent of one core.`,
    )
    return figures
  },
}
