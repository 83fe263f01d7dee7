/**
 * A member is offered up to ten times what it can do: by clients of the library, by sessions that do not cooperate, and by one client who wants a
 * hundred times as much as each of the others. It is held to a quarter of a core, so that the rest of the machine is able to offer that much.
 * Meanwhile a thousand others hold leases, which they have to keep.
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
/** C is measured for as long as a load lasts, in so many parts of a second at least: they show how steady the machine is. */
const MEASUREMENTS = 3
const SLOTS = 65_536
const LIBRARY_TIMES = [0.8, 0.9, 2, 5, 10]
const RAW_TIMES = [2, 5, 10]
/** One client wants so many times what each of the others has; they are so many, and ask for this part of C. */
const GREED = 100
const OTHERS = 50
const OTHERS_SHARE = 0.5
/** So long, as a part of what is measured, clients and member take to find out about each other. */
const WARM_SHARE = 0.5
/** Warm-ups take no more `seconds` than these. */
const BRIEF_SECONDS = 10
/** Served so soon, a probe finds the member to be itself. */
const SOON_MS = 100
const SETTLE_MS = 10_000
const MB = 1_048_576

const brief = (seconds: number): number => Math.min(seconds, BRIEF_SECONDS)
const warmOf = (seconds: number): number => brief(seconds) * WARM_SHARE
/** What others are held against has to have its share of collections and compactions, which come once or twice a minute. */
const ample = (seconds: number): number => Math.max(seconds, 2 * brief(seconds))
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** What a member can do, in cycles a second, and the processor time of all members for a cycle and for a refusal. */
interface Ability {
  readonly perS: number
  readonly servedUs: number
  readonly refusedUs: number
}

/** What can still be served where the rest of what is offered has to be refused, which takes time as well. */
export function ceilingPerS({ perS, servedUs, refusedUs }: Ability, offeredPerS: number): number {
  if (offeredPerS <= perS) return offeredPerS
  return Math.max(0, (perS * servedUs - offeredPerS * refusedUs) / (servedUs - refusedUs))
}

/** Processor time of all members for each unit that ended. */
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
  // While it is slow, it compiles for longer what it has not met before.
  await closedLoop({ ...shape, seconds: brief(bench.seconds), unit: library.cycle })
  const loads: [LoadResult, number][] = []
  for (let i = 0; i < MEASUREMENTS; i++)
    loads.push(await costUs(cluster, () => closedLoop({ ...shape, unit: library.cycle })))
  const [refused, refusedUs] = await costUs(cluster, () =>
    closedLoop({ ...shape, seconds: brief(bench.seconds) / 2, unit: raw.refusal }),
  )
  const rates = loads.map(([{ perS }]) => perS)
  const ability = { perS: median(rates), servedUs: median(loads.map(([, us]) => us)), refusedUs }
  bench.say(
    `can do ${rates.map(Math.round).join(', ')} cycles/s, or ${Math.round(refused.perS)} refusals/s; ` +
      `${ability.servedUs.toFixed(1)} and ${refusedUs.toFixed(1)} us each`,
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

/** One open loop, and what the holders saw of it. */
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

/** What must hold for the holders and for supervisors, whoever else asks. */
function keptFigures(at: string, times: number, { holders, memoryMB, backMs }: Seen): Figure[] {
  const renewals = times === 10 ? { target: absolute('at most', 1_000) } : {}
  return [
    { name: `${at}: renewals, p99`, value: holders.renewals.p99, unit: 'ms', ...renewals },
    { name: `${at}: leases lost`, value: holders.lost, unit: '', target: absolute('at most', 0) },
    { name: `${at}: /healthz, worst`, value: holders.health.max, unit: 'ms' },
    { name: `${at}: /healthz without an answer`, value: holders.missed, unit: '', target: absolute('at most', 0) },
    { name: `${at}: memory, most`, value: memoryMB, unit: 'MB' },
    { name: `${at}: itself again after`, value: backMs, unit: 'ms' },
  ]
}

function say(bench: Bench, at: string, { load, holders, offeredPerS, backMs }: Seen): void {
  const { refused, late } = load.byKind
  bench.say(
    `${at}: offered ${Math.round(offeredPerS)}/s, served ${Math.round(load.perS)}/s, refused ${refused!.count}, late ${late!.count}, ` +
      `renewal p99 ${holders.renewals.p99.toFixed(0)} ms, ${holders.lost} lost, /healthz worst ${holders.health.max.toFixed(0)} ms, back after ${Math.round(backMs)} ms`,
  )
}

/** The least goodput of clients of the library, as a part of C. */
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
    const at = `${times} x`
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
    const refused = load.byKind.refused!.count / load.seconds
    points.push({ offeredPerS, goodputPerS: load.perS, p99Ms: p99 })
    figures.push(
      { name: `${at}: offered`, value: offeredPerS, unit: '/s' },
      { name: `${at}: goodput`, value: load.perS, unit: '/s' },
      {
        name: `${at}: goodput / the lesser of C and what was offered`,
        value: load.perS / Math.min(ability.perS, offeredPerS),
        unit: 'x',
        ...ours(least === undefined ? undefined : absolute('at least', least)),
      },
      { name: `${at}: attempts a cycle`, value: sent, unit: '' },
      {
        name: `${at}: told to come back later`,
        value: refused,
        unit: '/s',
        ...ours(times < 0.9 ? absolute('at most', 0) : undefined),
      },
      ...timeFigures(`${at}: an acquire that the member refused`, first.refused),
      ...timeFigures(`${at}: an acquire that was let in`, first.accepted),
      { name: `${at}: the same with the load's onset, p99`, value: first.withOnset.p99, unit: 'ms' },
      ...(least === undefined
        ? []
        : [
            {
              name: `${at}: that p99 / at 0.9 x`,
              value: p99 / calmP99,
              unit: 'x',
              ...ours(absolute('at most', 2)),
            } as const,
          ]),
      { name: `${at}: units began late by, p99`, value: load.late.p99, unit: 'ms' },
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
    const at = `${times} x by others`
    const lostBefore = raw.lost
    const { seconds } = bench
    const seen = await offer(cluster, holders, { unit: raw.cycle, ratePerS: times * ability.perS, seconds })
    const { load, offeredPerS } = seen
    // Where refusals alone would take all, a tenth of C is asked for all the same.
    const ceiling = Math.max(ability.perS / 10, ceilingPerS(ability, offeredPerS))
    const { served, refused, late } = load.byKind
    say(bench, at, seen)
    points.push({ offeredPerS, goodputPerS: load.perS, p99Ms: served!.p99 })
    figures.push(
      { name: `${at}: offered`, value: offeredPerS, unit: '/s' },
      { name: `${at}: goodput`, value: load.perS, unit: '/s' },
      {
        name: `${at}: goodput / what refusals leave`,
        value: load.perS / ceiling,
        unit: 'x',
        ...ofOneServer(bench, absolute('at least', 0.9)),
      },
      ...timeFigures(`${at}: served`, served!),
      { name: `${at}: refused`, value: refused!.count / load.seconds, unit: '/s' },
      ...timeFigures(`${at}: refused`, refused!),
      { name: `${at}: not answered in time`, value: (late!.count + load.unfinished) / load.seconds, unit: '/s' },
      { name: `${at}: sessions that were closed`, value: raw.lost - lostBefore, unit: '' },
      ...keptFigures(at, times, seen),
    )
  }
  return [figures, points]
}

/** Many who ask for little, alone and beside one who asks for a hundred times as much as each of them. None of them cooperates. */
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
      `${OTHERS} others: ${Math.round(before.perS)}/s, p99 ${p99[0].toFixed(0)} ms; beside one who wants ${GREED} times as much: ${Math.round(beside.perS)}/s, p99 ${p99[1].toFixed(0)} ms`,
    )
    return [
      { name: 'one of many wants 100 x: he gets', value: his.perS, unit: '/s' },
      { name: 'the others: goodput before', value: before.perS, unit: '/s' },
      {
        name: 'the others: goodput beside him / before',
        value: beside.perS / before.perS,
        unit: 'x',
        ...ofOneServer(bench, absolute('at least', 0.95)),
      },
      { name: 'the others: served, p99 before', value: p99[0], unit: 'ms' },
      {
        name: 'the others: p99 beside him / before',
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
  about: 'goodput of a member that is offered up to ten times what it can do',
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
      // Its code is compiled while it has the processor: that is no part of what a slow one can do.
      for (const unit of [raw.cycle, library.cycle])
        await closedLoop({ unit, inFlight: IN_FLIGHT, seconds: brief(bench.seconds) / 2 })
      for (const server of cluster.servers) limits.push(new CpuLimit(server.pid, CORES))
      for (const limit of limits) limit.pin()
      const ability = await abilityOf(bench, cluster, { library, raw })
      const [ours, ourPoints] = await byLibrary(bench, cluster, holders, library, ability)
      // Before the floods: what they leave behind would count as what the others are used to.
      const fairness = await greedy(bench, cluster, ability)
      const [theirs, theirPoints] = await byOthers(bench, cluster, holders, raw, ability)
      for (const picture of pictures(ability.perS, ourPoints, theirPoints)) bench.draw(picture)
      bench.note(
        `Each member has ${CORES} of a core, beside ${count} holders. C: ${IN_FLIGHT} cycles in flight through the library, the median of ${MEASUREMENTS} measurements. ` +
          'Then open loops with a deadline of 1 s a request: through the library with its defaults, and ("by others") over raw sessions that ask whatever they are told.',
      )
      return [
        { name: 'C: cycles of acquire and release', value: ability.perS, unit: '/s' },
        { name: 'processor time a cycle', value: ability.servedUs, unit: 'us' },
        { name: 'processor time a refusal', value: ability.refusedUs, unit: 'us' },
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
