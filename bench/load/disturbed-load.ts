/** Runs an open-loop load before, during and after a fault, and reports what the clients saw. */

import type { Keepers } from '../clients/library-holders.js'
import { Goodput } from '../measure/goodput.js'
import { Latency, type Percentiles } from '../measure/latency.js'
import { ENDS } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Picture } from '../report/svg-chart.js'
import { openLoop, type Unit } from './driver.js'

/** The clients that generate the load. Each implementation has its own retry policy. */
export interface Callers {
  /** One acquire/release cycle. Its `kind` is an index into OUTCOMES. */
  readonly cycle: Unit
  /** Requests made so far, and the attempts sent for them. */
  readonly made: { readonly requests: number; readonly attempts: number }
  close(): Promise<void>
}

export interface CoursePlan {
  readonly callers: Callers
  readonly keepers: Keepers
  readonly ratePerS: number
  /** Durations of the three phases: before, during and after the fault. */
  readonly seconds: readonly [before: number, fault: number, after: number]
  readonly begin: () => Promise<void>
  readonly end: () => Promise<void>
}

export interface DisturbedLoad {
  /** Counts the cycles served within GOODPUT_LATENCY_MS. */
  readonly goodput: Goodput
  readonly fromMs: number
  readonly beganMs: number
  readonly endedMs: number
  readonly overMs: number
  /** Goodput before the fault. */
  readonly beforePerS: number
  /** Latencies by outcome, of the cycles scheduled from the start of the fault onward. */
  readonly ends: Readonly<Record<(typeof ENDS)[number], Percentiles>>
  readonly attemptsPerRequest: number
  readonly leasesLost: number
}

/** A cycle counts as goodput only if it is served within this time of its scheduled start. */
const SOON_MS = 1_000
const SLOTS = 65_536
const LATE = ENDS.indexOf('late')
/** The cluster has recovered when goodput reaches this fraction of its level before the fault. */
const AS_BEFORE = 0.95

const until = (atMs: number) => new Promise((resolve) => setTimeout(resolve, atMs - performance.now()))

/** Runs the three phases, after a warm-up half as long as the first. */
export async function takeCourse({
  callers,
  keepers,
  ratePerS,
  seconds,
  begin,
  end,
}: CoursePlan): Promise<DisturbedLoad> {
  const [before, trouble, after] = seconds
  const [made, lostBefore] = [{ ...callers.made }, keepers.lost]
  const fromMs = performance.now() + before * 500
  const [troubleMs, mendMs] = [fromMs + before * 1_000, fromMs + (before + trouble) * 1_000]
  const overMs = mendMs + after * 1_000
  const goodput = new Goodput(fromMs, overMs)
  const latencies = ENDS.map(() => new Latency())
  const load = openLoop({
    unit: callers.cycle,
    observe(intendedMs, latencyMs, ok, kind = LATE) {
      if (ok && latencyMs <= SOON_MS) goodput.count(intendedMs)
      if (intendedMs >= troubleMs) latencies[kind]!.record(latencyMs)
    },
    kinds: ENDS,
    ratePerS,
    inFlightMax: SLOTS,
    seconds: before + trouble + after,
    warmSeconds: before / 2,
  })
  const befall = async () => {
    await until(troubleMs)
    const beganMs = performance.now()
    await begin()
    await until(mendMs)
    const endedMs = performance.now()
    await end()
    return { beganMs, endedMs }
  }
  const [moments] = await Promise.all([befall(), load])
  const [requests, attempts] = [callers.made.requests - made.requests, callers.made.attempts - made.attempts]
  return {
    ...moments,
    goodput,
    fromMs,
    overMs,
    beforePerS: goodput.perS(fromMs, troubleMs),
    ends: Object.fromEntries(ENDS.map((name, i) => [name, latencies[i]!.percentiles()])) as DisturbedLoad['ends'],
    attemptsPerRequest: attempts / Math.max(1, requests),
    leasesLost: keepers.lost - lostBefore,
  }
}

/** Charts goodput over time, with one line for each load. */
export function goodputPicture(title: string, courses: ReadonlyMap<string, DisturbedLoad>, stretchMs: number): Picture {
  const [first] = courses.values()
  return {
    title,
    x: { label: 'seconds' },
    y: { label: 'cycles/s served within 1 s' },
    lines: [...courses].map(([name, { goodput }]) => ({ name, points: goodput.curve(stretchMs) })),
    marks: [
      { at: (first!.beganMs - first!.fromMs) / 1_000, name: 'fault starts' },
      { at: (first!.endedMs - first!.fromMs) / 1_000, name: 'fault ends' },
    ],
  }
}

export interface Judgement {
  /** Recovery time is measured from this moment. */
  readonly sinceMs: number
  /** Target for the recovery time. */
  readonly backS: number
  /** End of the period that is searched for the recovery. */
  readonly untilMs: number
  /** Goodput is averaged over intervals of this length. */
  readonly stretchMs: number
}

export function courseFigures(
  name: string,
  course: DisturbedLoad,
  { sinceMs, backS, untilMs, stretchMs }: Judgement,
): Figure[] {
  const { goodput, beganMs, endedMs, overMs, beforePerS, ends } = course
  const backMs = goodput.backAfterMs(AS_BEFORE * beforePerS, sinceMs, untilMs, stretchMs)
  const figure = (what: string, value: number, unit: Figure['unit'], atMost?: number): Figure => ({
    name: `${name}: ${what}`,
    value,
    unit,
    ...(atMost === undefined ? {} : { target: { sense: 'at most', times: atMost, of: 'absolute' } }),
  })
  return [
    figure('goodput before the fault', beforePerS, '/s'),
    figure('goodput during the fault', goodput.perS(beganMs, endedMs), '/s'),
    figure('goodput after the fault', goodput.perS(endedMs, overMs), '/s'),
    figure('recovery time', backMs / 1_000, 's', backS),
    figure('served cycle, p50', ends.served.p50, 'ms'),
    figure('served cycle, p99', ends.served.p99, 'ms'),
    figure('rejected cycles', ends.rejected.count, ''),
    figure('rejected cycle, p50', ends.rejected.p50, 'ms'),
    figure('rejected cycle, p99', ends.rejected.p99, 'ms'),
    figure('timed-out cycles', ends.late.count + ends.gone.count, ''),
    figure('other failures', ends.failed.count, '', 0),
    figure('attempts per request', course.attemptsPerRequest, 'x'),
    figure('leases lost', course.leasesLost, '', 0),
  ]
}
