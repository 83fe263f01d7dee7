/** An open loop that goes on while something befalls the cluster, and what those who asked saw of it. */

import type { Keepers } from '../clients/library-holders.js'
import { Goodput } from '../measure/goodput.js'
import { Latency, type Percentiles } from '../measure/latency.js'
import { ENDS } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Picture } from '../report/svg-chart.js'
import { openLoop, type Unit } from './driver.js'

/** Whoever asks: how a refusal is taken, and how often it is tried again, is their affair. */
export interface Callers {
  /** One cycle of acquire and release. It ends as one of ENDS. */
  readonly cycle: Unit
  /** Requests that were made so far, and attempts that went over the wire for them. */
  readonly made: { readonly requests: number; readonly attempts: number }
  close(): Promise<void>
}

export interface CoursePlan {
  readonly callers: Callers
  readonly keepers: Keepers
  readonly ratePerS: number
  /** How long all is well, how long the trouble lasts, and how long it is watched what comes after it. */
  readonly seconds: readonly [before: number, trouble: number, after: number]
  readonly begin: () => Promise<void>
  readonly end: () => Promise<void>
}

export interface DisturbedLoad {
  /** Of cycles that were served soon. */
  readonly goodput: Goodput
  readonly fromMs: number
  readonly beganMs: number
  readonly endedMs: number
  readonly overMs: number
  /** Served soon before the trouble. */
  readonly beforePerS: number
  /** Of cycles that were to begin when the trouble had, or later. */
  readonly ends: Readonly<Record<(typeof ENDS)[number], Percentiles>>
  readonly attemptsPerRequest: number
  readonly leasesLost: number
}

/** Whoever is served later than this after the moment at which his cycle was to begin is no part of the goodput. */
const SOON_MS = 1_000
const SLOTS = 65_536
const LATE = ENDS.indexOf('late')
/** So much of the goodput from before is as before. */
const AS_BEFORE = 0.95

const until = (atMs: number) => new Promise((resolve) => setTimeout(resolve, atMs - performance.now()))

/** Warms up for half of `before`, and then counts. */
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

/** Goodput over time. */
export function goodputPicture(title: string, courses: ReadonlyMap<string, DisturbedLoad>, stretchMs: number): Picture {
  const [first] = courses.values()
  return {
    title,
    x: { label: 'seconds' },
    y: { label: 'cycles a second, served within a second' },
    lines: [...courses].map(([name, { goodput }]) => ({ name, points: goodput.curve(stretchMs) })),
    marks: [
      { at: (first!.beganMs - first!.fromMs) / 1_000, name: 'begins' },
      { at: (first!.endedMs - first!.fromMs) / 1_000, name: 'ends' },
    ],
  }
}

export interface Judgement {
  /** From this moment it may take `backS` until all is as before; */
  readonly sinceMs: number
  readonly backS: number
  /** and until this one it is looked for, over stretches of `stretchMs`. */
  readonly untilMs: number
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
    figure('goodput before', beforePerS, '/s'),
    figure('goodput meanwhile', goodput.perS(beganMs, endedMs), '/s'),
    figure('goodput afterwards', goodput.perS(endedMs, overMs), '/s'),
    figure('as before again after', backMs / 1_000, 's', backS),
    figure('served, p50', ends.served.p50, 'ms'),
    figure('served, p99', ends.served.p99, 'ms'),
    figure('refused', ends.refused.count, ''),
    figure('refused, p50', ends.refused.p50, 'ms'),
    figure('refused, p99', ends.refused.p99, 'ms'),
    figure('not answered in time', ends.late.count + ends.gone.count, ''),
    figure('failed otherwise', ends.failed.count, '', 0),
    figure('attempts a request', course.attemptsPerRequest, 'x'),
    figure('leases lost', course.leasesLost, '', 0),
  ]
}
