/**
 * Compares Leasehold with its competitors in one run on one machine: acquire/release cycles on distinct names, and
 * renewals. Each service has three members with their data on the same volume, and all load goes to its leader. A
 * competitor that is not installed is skipped, with a note.
 */

import type { Competitor, CompetitorCluster } from '../competitors/competitor.js'
import { COMPETITORS } from '../competitors/index.js'
import { BENCH } from '../limits.js'
import { closedLoop, type LoadResult, type Unit } from '../load/driver.js'
import { rawCycles } from '../raw/cycles.js'
import { RawLeases } from '../raw/leases.js'
import { openSessions } from '../raw/session.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'

const IN_FLIGHT = [64, 512] as const
const RENEWED = 512
const TTL_MS = 3_600_000
/** A full-length warm-up, because the JVM's JIT needs longer than Node's. */
const WARM_SHARE = 1

/** Minimum ratio of Leasehold's cycle throughput to each competitor's. */
const CYCLES_AT_LEAST: Readonly<Record<string, number>> = { etcd: 8, zookeeper: 2 }
const RENEWALS_AT_LEAST = 1

interface Measured {
  /** One result for each value of IN_FLIGHT. */
  readonly cycles: readonly LoadResult[]
  readonly renewals: LoadResult | null
}

async function load(bench: Bench, unit: Unit, inFlight: number, label: string): Promise<LoadResult> {
  const { seconds } = bench
  const result = await closedLoop({ unit, inFlight, seconds, warmSeconds: seconds * WARM_SHARE })
  bench.progress(`${label}, ${inFlight} in flight: ${Math.round(result.perS)}/s`)
  if (result.failed > 0) throw new Error(`${result.failed} units of ${label} failed`)
  return result
}

async function measureLeasehold(bench: Bench): Promise<Measured> {
  const server = await bench.startServer()
  const sessions = await openSessions(server.url, BENCH.connections, 'bench-peers')
  try {
    const cycles: LoadResult[] = []
    for (const inFlight of IN_FLIGHT)
      cycles.push(await load(bench, rawCycles(sessions, `bench/peers/${inFlight}`), inFlight, 'leasehold cycles'))
    const leases = new RawLeases(sessions, RENEWED, 'bench/peers/renewed/', 32)
    await leases.acquireAll(RENEWED, () => TTL_MS)
    return { cycles, renewals: await load(bench, leases.renewals(), RENEWED, 'leasehold renewals') }
  } finally {
    for (const session of sessions) session.close()
  }
}

async function measureCompetitor(bench: Bench, competitor: Competitor): Promise<Measured> {
  const cluster: CompetitorCluster = await competitor.start(bench.parent, BENCH.connections)
  try {
    const cycles: LoadResult[] = []
    for (const inFlight of IN_FLIGHT)
      cycles.push(await load(bench, cluster.cycles(`bench-${inFlight}`), inFlight, `${competitor.name} cycles`))
    const unit = await cluster.renewals(RENEWED)
    return { cycles, renewals: unit === null ? null : await load(bench, unit, RENEWED, `${competitor.name} renewals`) }
  } finally {
    await cluster.close()
  }
}

function figures(name: string, measured: Measured): Figure[] {
  const { cycles, renewals } = measured
  const all: Figure[] = cycles.flatMap(({ load, perS, latency }) => [
    { name: `${name}: cycles, ${load} in flight`, value: perS, unit: '/s' as const },
    { name: `${name}: cycle latency, ${load} in flight, p50`, value: latency.p50, unit: 'ms' as const },
  ])
  if (renewals !== null) all.push({ name: `${name}: renewals, ${RENEWED} in flight`, value: renewals.perS, unit: '/s' })
  return all
}

function ratios(name: string, ours: Measured, other: Measured): Figure[] {
  const times = CYCLES_AT_LEAST[name] ?? 1
  const all: Figure[] = ours.cycles.map(({ load, perS }, i) => ({
    name: `cycles, leasehold / ${name}, ${load} in flight`,
    value: perS / other.cycles[i]!.perS,
    unit: 'x',
    target: { sense: 'at least', times, of: 'absolute' },
  }))
  if (ours.renewals !== null && other.renewals !== null)
    all.push({
      name: `renewals, leasehold / ${name}, ${RENEWED} in flight`,
      value: ours.renewals.perS / other.renewals.perS,
      unit: 'x',
      target: { sense: 'at least', times: RENEWALS_AT_LEAST, of: 'absolute' },
    })
  return all
}

export const peers: Scenario = {
  name: 'peers',
  about: 'the same workload on Leasehold, etcd and ZooKeeper',
  repeats: BENCH.repeats,
  members: 3,
  optIn: true,
  async run(bench) {
    const ours = await measureLeasehold(bench)
    await bench.measureBaseline()
    const all = figures('leasehold', ours)
    for (const competitor of COMPETITORS) {
      const missing = competitor.unavailableReason()
      if (missing !== null) {
        bench.progress(`SKIPPED: ${missing}`)
        bench.note(`Skipped: ${missing}. scripts/install-test-tools.sh installs it.`)
        continue
      }
      const other = await measureCompetitor(bench, competitor)
      all.push(...figures(competitor.name, other), ...ratios(competitor.name, ours, other))
      bench.note(competitor.about)
    }
    bench.note(
      `leasehold: ${bench.members} members, raw sessions to the leader. A cycle is acquire + release; a renewal is committed by a majority.`,
    )
    bench.note(
      `${BENCH.connections} connections per service, closed loops, one driver process. The warm-up is as long as the measurement.`,
    )
    return all
  },
}
