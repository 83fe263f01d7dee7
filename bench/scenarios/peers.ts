/**
 * Runs the same lock workload on Leasehold and its competitors, one service at a time, with their data on the same
 * volume. Load goes to the leader unless a figure says otherwise. A competitor that is not installed is skipped.
 */

import type { Competitor } from '../competitors/competitor.js'
import { etcd } from '../competitors/etcd.js'
import { COMPETITORS } from '../competitors/index.js'
import { leaseholdCluster, leaseholdOnEtcd } from '../competitors/leasehold.js'
import { zookeeper } from '../competitors/zookeeper.js'
import { BENCH } from '../limits.js'
import { openLoop, type Unit } from '../load/driver.js'
import { closedLoad, type Load, loadFigures, measureSteady } from '../load/steady-load.js'
import { Latency } from '../measure/latency.js'
import type { Figure, Target } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { isInstalled } from './notes.js'

/** Cycles per second in the open loop: a rate that every service sustains. */
export const FIXED_RATE_PER_S = 1_000
const IN_FLIGHT_MAX = 512
const COLD_CYCLES = 1_000
/** The saturating load runs this many times longer than the others, so that a round spans several slow cycles. */
const SATURATED_FACTOR = 2.5

/** The pairs of services whose throughput ratios are reported. */
const PAIRS: readonly (readonly [Competitor, Competitor])[] = [
  [leaseholdCluster, etcd],
  [leaseholdCluster, zookeeper],
  [leaseholdOnEtcd, etcd],
]
/** The etcd engine's design goal: this many times the cycles of the same etcd used directly. */
export const ON_ETCD_RATIO = `${leaseholdOnEtcd.name} / ${etcd.name}: cycles, 512 in flight`
const ON_ETCD_TARGET: Target = { sense: 'at least', times: 4, of: 'absolute' }

/** Starts over if the leader changes, since the load then went to a follower. */
async function measureWarm(bench: Bench, competitor: Competitor, triesLeft = 1): Promise<Figure[]> {
  const cluster = await competitor.start(bench.parent, BENCH.connections, { profile: bench.profile })
  const pids = [...cluster.pids, ...(cluster.storePids ?? [])]
  const figures: Figure[] = []
  const measure = async (loads: readonly Load[], seconds = bench.seconds): Promise<void> => {
    const measured = await measureSteady({ seconds, progress: bench.progress }, loads)
    figures.push(...measured.flatMap((one, i) => loadFigures(loads[i]!.name, one)))
  }
  const closed = (what: string, unit: Unit, inFlight: number): Load =>
    closedLoad(`${competitor.name}: ${what}, ${inFlight} in flight`, pids, unit, inFlight)
  try {
    const unit = cluster.cycles('bench')
    // Most compilation happens in the first warm-up. Its windows are long, because a JVM plateaus for seconds.
    const first = { ...closed('cycles', unit, IN_FLIGHT_MAX), windowSeconds: bench.seconds }
    await measure([first], SATURATED_FACTOR * bench.seconds)
    await measure([closed('cycles', unit, 64)])
    const library = await cluster.libraryCycles?.('library')
    if (library) await measure([closed('library cycles', library, IN_FLIGHT_MAX)])
    const run: Load['run'] = (window) =>
      openLoop({ unit, ratePerS: FIXED_RATE_PER_S, inFlightMax: IN_FLIGHT_MAX, ...window })
    await measure([{ name: `${competitor.name}: cycles, open loop`, pids, main: 'p50', run }])
    const lone = {
      cycles: unit,
      'cycles at a follower': await cluster.followerCycles?.('follower'),
      'library cycles': library,
    }
    await measure(Object.entries(lone).flatMap(([what, one]) => (one ? [closed(what, one, 1)] : [])))
    const renew = await cluster.renewals(IN_FLIGHT_MAX)
    if (renew !== null) await measure([closed('renewals', renew, IN_FLIGHT_MAX)])
    if (!(await cluster.leaderChanged?.())) return figures
  } finally {
    await cluster.close()
  }
  bench.note(
    `The leader of ${competitor.name} changed, so ${triesLeft > 0 ? 'it was measured again' : 'its figures are unreliable'}.`,
  )
  return triesLeft > 0 ? measureWarm(bench, competitor, triesLeft - 1) : figures
}

/** Times the first cycles of new servers, one at a time. Call it after `measureWarm`, so that the driver is warm. */
async function measureCold(bench: Bench, competitor: Competitor): Promise<Figure[]> {
  const name = `${competitor.name}: cold cycles`
  const cluster = await competitor.start(bench.parent, BENCH.connections)
  const latency = new Latency()
  try {
    const unit = cluster.cycles('cold')
    while (latency.count < COLD_CYCLES / bench.shrink) {
      const startMs = performance.now()
      if (!(await new Promise<boolean>((resolve) => unit(0, resolve)))) throw new Error(`${name}: a cycle failed`)
      latency.record(performance.now() - startMs)
    }
  } finally {
    await cluster.close()
  }
  return (['p50', 'p99'] as const).map((at) => ({
    name: `${name}, ${at}`,
    value: latency.percentiles()[at],
    unit: 'ms',
  }))
}

function ratios(figures: readonly Figure[]): Figure[] {
  const find = ({ name }: Competitor, load: string) => figures.find((figure) => figure.name === `${name}: ${load}`)
  return PAIRS.flatMap(([ours, other]) =>
    ['cycles, 64 in flight', 'cycles, 512 in flight', 'renewals, 512 in flight'].flatMap((load): Figure[] => {
      const [a, b] = [find(ours, load), find(other, load)]
      if (a === undefined || b === undefined) return []
      const name = `${ours.name} / ${other.name}: ${load}`
      return [{ name, value: a.value / b.value, unit: 'x', ...(name === ON_ETCD_RATIO && { target: ON_ETCD_TARGET }) }]
    }),
  )
}

export const peers: Scenario = {
  name: 'peers',
  about: 'the same lock workload on Leasehold, etcd, ZooKeeper and Redis',
  repeats: 1,
  optIn: true,
  async run(bench) {
    const figures: Figure[] = []
    for (const competitor of COMPETITORS.filter((one) => isInstalled(bench, one))) {
      figures.push(...(await measureWarm(bench, competitor)), ...(await measureCold(bench, competitor)))
      bench.note(competitor.about)
      await bench.measureBaseline()
    }
    bench.note(
      `${BENCH.connections} connections per service, from one driver process. The open loop offers ${FIXED_RATE_PER_S} cycles/s. ` +
        `Cold cycles are the first ${Math.ceil(COLD_CYCLES / bench.shrink)} after a start. Driver CPU is in percent of one core.`,
    )
    return [...figures, ...ratios(figures)]
  },
}
