/**
 * Offers a member up to 10x its capacity C: from library clients, from uncooperative raw sessions, and from one greedy
 * client that sends 100x as much as each of the others. The member is limited to a quarter of a core, so that the rest
 * of the machine can generate that load. Meanwhile, 1,000 holders must keep their leases.
 */

import { Fleet } from '../clients/fleet.js'
import type { HoldersTold } from '../clients/holders.child.js'
import { backAfterMs, Holders } from '../clients/holders.js'
import { closedLoop, type LoadResult, openLoop, type Unit } from '../load/driver.js'
import { firstAnswers } from '../measure/first-attempt-latency.js'
import { median, type Percentiles } from '../measure/latency.js'
import { wallMs } from '../measure/wall-clock.js'
import { ENDS, RawFlood } from '../raw/flood.js'
import type { Figure, Target } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { CpuLimit, cpuLimitMissing } from '../system/cpu-limit.js'
import { ofOneServer, skips } from './notes.js'
import { type Point, pictures } from './overload-charts.js'

const CORES = 0.25
const HOLDERS = 1_000
const TTL_MS = 10_000
const RENEW_MS = [3_000, 4_000] as const
const CLIENTS = 32
const PATIENCE_MS = 1_000
const IN_FLIGHT = 256
/** C is the median of this many measurements, each at least 1 s long. Their spread shows how steady the machine is. */
const MEASUREMENTS = 3
const SLOTS = 65_536
const LIBRARY_TIMES = [0.8, 0.9, 2, 5, 10]
const RAW_TIMES = [2, 5, 10]
/** The greedy client sends this multiple of each other client's rate. */
const GREED = 100
const OTHERS = 50
/** Combined rate of the other clients, as a fraction of C. */
const OTHERS_SHARE = 0.5
/** Time for the clients and the member to adapt to a load, as a fraction of the measured time. */
const WARM_SHARE = 0.5
/** Cap on the --seconds value that warm-ups are derived from. */
const BRIEF_SECONDS = 10
/** A probe served within this time counts toward recovery. */
const SOON_MS = 100
const SETTLE_MS = 10_000
const MB = 1_048_576

const brief = (seconds: number): number => Math.min(seconds, BRIEF_SECONDS)
const warmOf = (seconds: number): number => brief(seconds) * WARM_SHARE
/** Reference loads run longer, to include garbage collections and compactions, which occur once or twice a minute. */
const ample = (seconds: number): number => Math.max(seconds, 2 * brief(seconds))
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Capacity in cycles per second, and the CPU time of all members per served cycle and per rejection. */
interface Ability {
  readonly perS: number
  readonly servedUs: number
  readonly rejectedUs: number
}

/** The highest possible goodput, given that rejecting the rest of the offered load also costs CPU time. */
export function ceilingPerS({ perS, servedUs, rejectedUs }: Ability, offeredPerS: number): number {
  if (offeredPerS <= perS) return offeredPerS
  return Math.max(0, (perS * servedUs - offeredPerS * rejectedUs) / (servedUs - rejectedUs))
}

/** Runs the load, and also returns the CPU time of all members per finished unit. */
async function costUs({ servers }: Cluster, run: () => Promise<LoadResult>): Promise<[LoadResult, number]> {
  const spentMs = async () => (await Promise.all(servers.map((server) => server.cpuMs()))).reduce((a, b) => a + b, 0)
  const beforeMs = await spentMs()
  const load = await run()
  return [load, ((await spentMs()) - beforeMs) * (1_000 / Math.max(1, load.ended))]
}

interface Floods {
  readonly library: Fleet
  readonly raw: RawFlood
}

async function abilityOf(bench: Bench, cluster: Cluster, { library, raw }: Floods): Promise<Ability> {
  const seconds = Math.max(bench.seconds / MEASUREMENTS, 1)
  const shape = { inFlight: IN_FLIGHT, seconds, warmSeconds: 0, kinds: ENDS }
  // Warm up again: under the CPU limit, compiling new code paths takes longer.
  await closedLoop({ ...shape, seconds: brief(bench.seconds), unit: library.cycle })
  const loads: [LoadResult, number][] = []
  for (let i = 0; i < MEASUREMENTS; i++)
    loads.push(await costUs(cluster, () => closedLoop({ ...shape, unit: library.cycle })))
  const [rejected, rejectedUs] = await costUs(cluster, () =>
    closedLoop({ ...shape, seconds: brief(bench.seconds) / 2, unit: raw.rejection }),
  )
  const rates = loads.map(([{ perS }]) => perS)
  const ability = { perS: median(rates), servedUs: median(loads.map(([, us]) => us)), rejectedUs }
  bench.say(
    `capacity ${rates.map(Math.round).join(', ')} cycles/s, or ${Math.round(rejected.perS)} rejections/s; ` +
      `${ability.servedUs.toFixed(1)} and ${rejectedUs.toFixed(1)} us each`,
  )
  return ability
}

interface Seen {
  readonly load: LoadResult
  readonly holders: HoldersTold
  readonly offeredPerS: number
  readonly memoryMB: number
  readonly backMs: number
}

/** Runs one open loop, collects the holders' statistics, and waits for the member to recover. */
async function offer(
  { servers }: Cluster,
  holders: Holders,
  { unit, ratePerS, seconds }: { readonly unit: Unit; readonly ratePerS: number; readonly seconds: number },
): Promise<Seen> {
  await holders.told()
  for (const server of servers) server.watchRss()
  const warmSeconds = warmOf(seconds)
  const untilMs = wallMs() + (warmSeconds + seconds) * 1_000
  const load = await openLoop({ unit, kinds: ENDS, ratePerS, inFlightMax: SLOTS, seconds, warmSeconds })
  const seen = await holders.told()
  const probes = [...seen.probes]
  let backMs = backAfterMs(probes, untilMs, SOON_MS)
  while (Number.isNaN(backMs) && wallMs() < untilMs + SETTLE_MS) {
    await sleep(100)
    probes.push(...(await holders.told()).probes)
    backMs = backAfterMs(probes, untilMs, SOON_MS)
  }
  const memoryMB = Math.max(...servers.map((server) => server.rssBytesMax)) / MB
  const offeredPerS = load.latency.count / seconds
  return { load, holders: seen, offeredPerS, memoryMB, backMs }
}

const absolute = (sense: Target['sense'], times: number): Target => ({ sense, times, of: 'absolute' })

const timeFigures = (what: string, { p50, p99 }: Percentiles): Figure[] => [
  { name: `${what}, p50`, value: p50, unit: 'ms' },
  { name: `${what}, p99`, value: p99, unit: 'ms' },
]

/** What holders and health checks must get, regardless of other load. */
function keptFigures(at: string, times: number, { holders, memoryMB, backMs }: Seen): Figure[] {
  const renewals = times === 10 ? { target: absolute('at most', 1_000) } : {}
  return [
    { name: `${at}: renewals, p99`, value: holders.renewals.p99, unit: 'ms', ...renewals },
    { name: `${at}: leases lost`, value: holders.lost, unit: '', target: absolute('at most', 0) },
    { name: `${at}: /healthz latency, max`, value: holders.health.max, unit: 'ms' },
    { name: `${at}: /healthz failures`, value: holders.missed, unit: '', target: absolute('at most', 0) },
    { name: `${at}: peak RSS`, value: memoryMB, unit: 'MB' },
    { name: `${at}: recovery time`, value: backMs, unit: 'ms' },
  ]
}

function say(bench: Bench, at: string, { load, holders, offeredPerS, backMs }: Seen): void {
  const { rejected, late } = load.byKind
  bench.say(
    `${at}: offered ${Math.round(offeredPerS)}/s, served ${Math.round(load.perS)}/s, rejected ${rejected!.count}, timed out ${late!.count}, ` +
      `renewal p99 ${holders.renewals.p99.toFixed(0)} ms, ${holders.lost} lost, /healthz max ${holders.health.max.toFixed(0)} ms, recovered in ${Math.round(backMs)} ms`,
  )
}

/** Minimum goodput of library clients as a fraction of C, by multiple of C offered. */
const LEAST: ReadonlyMap<number, number> = new Map([
  [2, 0.9],
  [5, 0.8],
])

async function byLibrary(
  bench: Bench,
  cluster: Cluster,
  holders: Holders,
  library: Fleet,
  ability: Ability,
): Promise<[Figure[], Point[]]> {
  const figures: Figure[] = []
  const points: Point[] = []
  let calmP99 = Number.NaN
  const ours = (target: Target | undefined) => (target === undefined ? {} : ofOneServer(bench, target))
  for (const times of LIBRARY_TIMES) {
    const at = `${times}x`
    const sentBefore = library.made.attempts
    const seconds = times < 1 ? ample(bench.seconds) : bench.seconds
    const [seen, first] = await firstAnswers(warmOf(seconds) * 1_000, () =>
      offer(cluster, holders, { unit: library.cycle, ratePerS: times * ability.perS, seconds }),
    )
    const { load, offeredPerS } = seen
    const sent = (library.made.attempts - sentBefore) / load.ended
    const { p99 } = first.accepted
    if (times === 0.9) calmP99 = p99
    say(bench, at, seen)
    const least = LEAST.get(times)
    const rejected = load.byKind.rejected!.count / load.seconds
    points.push({ offeredPerS, goodputPerS: load.perS, p99Ms: p99 })
    figures.push(
      { name: `${at}: offered`, value: offeredPerS, unit: '/s' },
      { name: `${at}: goodput`, value: load.perS, unit: '/s' },
      {
        name: `${at}: goodput / min(C, offered)`,
        value: load.perS / Math.min(ability.perS, offeredPerS),
        unit: 'x',
        ...ours(least === undefined ? undefined : absolute('at least', least)),
      },
      { name: `${at}: attempts per cycle`, value: sent, unit: '' },
      {
        name: `${at}: rejected`,
        value: rejected,
        unit: '/s',
        ...ours(times < 0.9 ? absolute('at most', 0) : undefined),
      },
      ...timeFigures(`${at}: rejected acquire`, first.rejected),
      ...timeFigures(`${at}: admitted acquire`, first.accepted),
      { name: `${at}: admitted acquire including warm-up, p99`, value: first.withOnset.p99, unit: 'ms' },
      ...(least === undefined
        ? []
        : [
            {
              name: `${at}: admitted acquire p99 / p99 at 0.9x`,
              value: p99 / calmP99,
              unit: 'x',
              ...ours(absolute('at most', 2)),
            } as const,
          ]),
      { name: `${at}: start delay, p99`, value: load.late.p99, unit: 'ms' },
      ...keptFigures(at, times, seen),
    )
  }
  return [figures, points]
}

async function byOthers(
  bench: Bench,
  cluster: Cluster,
  holders: Holders,
  raw: RawFlood,
  ability: Ability,
): Promise<[Figure[], Point[]]> {
  const figures: Figure[] = []
  const points: Point[] = []
  for (const times of RAW_TIMES) {
    const at = `${times}x uncooperative`
    const lostBefore = raw.lost
    const { seconds } = bench
    const seen = await offer(cluster, holders, { unit: raw.cycle, ratePerS: times * ability.perS, seconds })
    const { load, offeredPerS } = seen
    // Even if rejections alone would use all the CPU, require a tenth of C.
    const ceiling = Math.max(ability.perS / 10, ceilingPerS(ability, offeredPerS))
    const { served, rejected, late } = load.byKind
    say(bench, at, seen)
    points.push({ offeredPerS, goodputPerS: load.perS, p99Ms: served!.p99 })
    figures.push(
      { name: `${at}: offered`, value: offeredPerS, unit: '/s' },
      { name: `${at}: goodput`, value: load.perS, unit: '/s' },
      {
        name: `${at}: goodput / ceiling`,
        value: load.perS / ceiling,
        unit: 'x',
        ...ofOneServer(bench, absolute('at least', 0.9)),
      },
      ...timeFigures(`${at}: served`, served!),
      { name: `${at}: rejected`, value: rejected!.count / load.seconds, unit: '/s' },
      ...timeFigures(`${at}: rejected`, rejected!),
      { name: `${at}: timed out`, value: (late!.count + load.unfinished) / load.seconds, unit: '/s' },
      { name: `${at}: sessions closed by the server`, value: raw.lost - lostBefore, unit: '' },
      ...keptFigures(at, times, seen),
    )
  }
  return [figures, points]
}

/** Measures many light clients, first alone and then next to a greedy one. All use uncooperative raw sessions. */
async function greedy(bench: Bench, cluster: Cluster, { perS }: Ability): Promise<Figure[]> {
  const others = await RawFlood.open(cluster.urls, 'overload-others', { sessions: OTHERS })
  const one = await RawFlood.open(cluster.urls, 'overload-greedy', { alone: true })
  const seconds = ample(bench.seconds)
  const warmSeconds = warmOf(bench.seconds)
  const ratePerS = Math.max(1, OTHERS_SHARE * perS)
  const shape = { kinds: ENDS, inFlightMax: SLOTS, seconds, warmSeconds }
  const theirs = () => openLoop({ ...shape, unit: others.cycle, ratePerS })
  try {
    const before = await theirs()
    const [beside, his] = await Promise.all([
      theirs(),
      openLoop({ ...shape, unit: one.cycle, ratePerS: (GREED * ratePerS) / OTHERS }),
    ])
    const p99 = [before, beside].map(({ byKind }) => byKind.served!.p99) as [number, number]
    bench.say(
      `${OTHERS} light clients: ${Math.round(before.perS)}/s, p99 ${p99[0].toFixed(0)} ms; with a ${GREED}x greedy client: ${Math.round(beside.perS)}/s, p99 ${p99[1].toFixed(0)} ms`,
    )
    return [
      { name: 'greedy client (100x): goodput', value: his.perS, unit: '/s' },
      { name: 'light clients: goodput alone', value: before.perS, unit: '/s' },
      {
        name: 'light clients: goodput with greedy client / alone',
        value: beside.perS / before.perS,
        unit: 'x',
        ...ofOneServer(bench, absolute('at least', 0.95)),
      },
      { name: 'light clients: p99 alone', value: p99[0], unit: 'ms' },
      {
        name: 'light clients: p99 with greedy client / alone',
        value: p99[1] / p99[0],
        unit: 'x',
        ...ofOneServer(bench, absolute('at most', 2)),
      },
    ]
  } finally {
    others.close()
    one.close()
  }
}

export const overload: Scenario = {
  name: 'overload',
  about: 'goodput of a member that is offered up to 10x its capacity',
  repeats: 1,
  apart: true,
  async run(bench) {
    if (skips(bench, cpuLimitMissing())) return []
    const cluster = await bench.startCluster()
    const raw = await RawFlood.open(cluster.urls, 'overload-raw')
    const library = await Fleet.open(cluster.urls, CLIENTS, 'overload', {
      perName: 1,
      timeoutMs: PATIENCE_MS,
      together: true,
    })
    const limits: CpuLimit[] = []
    let holders: Holders | undefined
    try {
      const count = Math.ceil(HOLDERS / bench.shrink)
      holders = await Holders.start({ urls: cluster.urls, count, ttlMs: TTL_MS, renewMs: RENEW_MS })
      // Warm up the JIT before limiting the CPU, so that compilation does not lower the measured capacity.
      for (const unit of [raw.cycle, library.cycle])
        await closedLoop({ unit, inFlight: IN_FLIGHT, seconds: brief(bench.seconds) / 2 })
      for (const server of cluster.servers) limits.push(new CpuLimit(server.pid, CORES))
      for (const limit of limits) limit.pin()
      const ability = await abilityOf(bench, cluster, { library, raw })
      const [ours, ourPoints] = await byLibrary(bench, cluster, holders, library, ability)
      // Run this before the floods, whose aftereffects would distort its reference load.
      const fairness = await greedy(bench, cluster, ability)
      const [theirs, theirPoints] = await byOthers(bench, cluster, holders, raw, ability)
      for (const picture of pictures(ability.perS, ourPoints, theirPoints)) bench.draw(picture)
      bench.note(
        `Each member is limited to ${CORES} cores, and ${count} holders renew leases throughout. Capacity C is the median of ${MEASUREMENTS} closed loops with ${IN_FLIGHT} cycles in flight through the library. ` +
          'Open loops at multiples of C follow, with a 1 s request deadline: through the library with its defaults, and over raw sessions that ignore retry-after hints ("uncooperative"). The ceiling is the goodput still possible after the CPU cost of rejections, and at least C / 10.',
      )
      return [
        { name: 'capacity C, acquire/release cycles', value: ability.perS, unit: '/s' },
        { name: 'CPU time per cycle', value: ability.servedUs, unit: 'us' },
        { name: 'CPU time per rejection', value: ability.rejectedUs, unit: 'us' },
        ...ours,
        ...theirs,
        ...fairness,
      ]
    } finally {
      for (const limit of limits) limit.release()
      holders?.close()
      raw.close()
      await library.close()
    }
  },
}
