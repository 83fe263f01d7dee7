/** Runs an open-loop load before, during and after a fault, and reports what the clients saw. */

import type { LibraryHolders } from '../clients/library-holders.js'
import { Goodput } from '../measure/goodput.js'
import { Latency, type Percentiles } from '../measure/latency.js'
import { OUTCOMES } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Chart } from '../report/svg-chart.js'
import { openLoop, type Unit } from './driver.js'

/** The clients that generate the load. Each implementation has its own retry policy. */
export interface Callers {
  /** One acquire/release cycle. Its `kind` is an index into OUTCOMES. */
  readonly cycle: Unit
  /** Requests made so far, and the attempts sent for them. */
  readonly counts: { readonly requests: number; readonly attempts: number }
  close(): Promise<void>
}

export interface DisturbedLoadPlan {
  readonly callers: Callers
  readonly holders: LibraryHolders
  readonly ratePerS: number
  /** Durations of the three phases: before, during and after the fault. */
  readonly seconds: readonly [before: number, fault: number, after: number]
  readonly injectFault: () => Promise<void>
  readonly healFault: () => Promise<void>
}

export interface DisturbedLoad {
  /** Counts the cycles served within GOODPUT_LATENCY_MS. */
  readonly goodput: Goodput
  readonly fromMs: number
  readonly faultStartMs: number
  readonly faultEndMs: number
  readonly untilMs: number
  /** Goodput before the fault. */
  readonly beforePerS: number
  /** Latencies by outcome, of the cycles scheduled from the start of the fault onward. */
  readonly outcomes: Readonly<Record<(typeof OUTCOMES)[number], Percentiles>>
  readonly attemptsPerRequest: number
  readonly leasesLost: number
}

/** A cycle counts as goodput only if it is served within this time of its scheduled start. */
const GOODPUT_LATENCY_MS = 1_000
const IN_FLIGHT_MAX = 65_536
const LATE = OUTCOMES.indexOf('late')
/** The cluster has recovered when goodput reaches this fraction of its level before the fault. */
const RECOVERED_FRACTION = 0.95

const sleepUntil = (atMs: number) => new Promise((resolve) => setTimeout(resolve, atMs - performance.now()))

/** Runs the three phases, after a warm-up half as long as the first. */
export async function runDisturbedLoad({
  callers,
  holders,
  ratePerS,
  seconds,
  injectFault,
  healFault,
}: DisturbedLoadPlan): Promise<DisturbedLoad> {
  const [before, during, after] = seconds
  const [countsBefore, lostBefore] = [{ ...callers.counts }, holders.lost]
  const fromMs = performance.now() + before * 500
  const [injectAtMs, healAtMs] = [fromMs + before * 1_000, fromMs + (before + during) * 1_000]
  const loadEndMs = healAtMs + after * 1_000
  const goodput = new Goodput(fromMs, loadEndMs)
  const latencies = OUTCOMES.map(() => new Latency())
  const load = openLoop({
    unit: callers.cycle,
    observe(intendedMs, latencyMs, ok, kind = LATE) {
      if (ok && latencyMs <= GOODPUT_LATENCY_MS) goodput.count(intendedMs)
      if (intendedMs >= injectAtMs) latencies[kind]!.record(latencyMs)
    },
    kinds: OUTCOMES,
    ratePerS,
    inFlightMax: IN_FLIGHT_MAX,
    seconds: before + during + after,
    warmSeconds: before / 2,
  })
  const runFault = async () => {
    await sleepUntil(injectAtMs)
    const faultStartMs = performance.now()
    await injectFault()
    await sleepUntil(healAtMs)
    const faultEndMs = performance.now()
    await healFault()
    return { faultStartMs, faultEndMs }
  }
  const [faultTimes] = await Promise.all([runFault(), load])
  const [requests, attempts] = [
    callers.counts.requests - countsBefore.requests,
    callers.counts.attempts - countsBefore.attempts,
  ]
  return {
    ...faultTimes,
    goodput,
    fromMs,
    untilMs: loadEndMs,
    beforePerS: goodput.perS(fromMs, injectAtMs),
    outcomes: Object.fromEntries(
      OUTCOMES.map((name, i) => [name, latencies[i]!.percentiles()]),
    ) as DisturbedLoad['outcomes'],
    attemptsPerRequest: attempts / Math.max(1, requests),
    leasesLost: holders.lost - lostBefore,
  }
}

/** Charts goodput over time, with one line for each load. */
export function goodputChart(title: string, loads: ReadonlyMap<string, DisturbedLoad>, intervalMs: number): Chart {
  const [first] = loads.values()
  return {
    title,
    x: { label: 'seconds' },
    y: { label: 'cycles/s served within 1 s' },
    lines: [...loads].map(([name, { goodput }]) => ({ name, points: goodput.curve(intervalMs) })),
    marks: [
      { at: (first!.faultStartMs - first!.fromMs) / 1_000, name: 'fault starts' },
      { at: (first!.faultEndMs - first!.fromMs) / 1_000, name: 'fault ends' },
    ],
  }
}

export interface RecoveryCriteria {
  /** Recovery time is measured from this moment. */
  readonly sinceMs: number
  /** Target for the recovery time. */
  readonly recoveryTargetS: number
  /** End of the period that is searched for the recovery. */
  readonly untilMs: number
  /** Goodput is averaged over intervals of this length. */
  readonly intervalMs: number
}

export function recoveryFigures(
  name: string,
  load: DisturbedLoad,
  { sinceMs, recoveryTargetS, untilMs, intervalMs }: RecoveryCriteria,
): Figure[] {
  const { goodput, faultStartMs, faultEndMs, untilMs: loadEndMs, beforePerS, outcomes } = load
  const recoveryMs = goodput.recoveryMs(RECOVERED_FRACTION * beforePerS, sinceMs, untilMs, intervalMs)
  const figure = (what: string, value: number, unit: Figure['unit'], atMost?: number): Figure => ({
    name: `${name}: ${what}`,
    value,
    unit,
    ...(atMost === undefined ? {} : { target: { sense: 'at most', times: atMost, of: 'absolute' } }),
  })
  return [
    figure('goodput before the fault', beforePerS, '/s'),
    figure('goodput during the fault', goodput.perS(faultStartMs, faultEndMs), '/s'),
    figure('goodput after the fault', goodput.perS(faultEndMs, loadEndMs), '/s'),
    figure('recovery time', recoveryMs / 1_000, 's', recoveryTargetS),
    figure('served cycle, p50', outcomes.served.p50, 'ms'),
    figure('served cycle, p99', outcomes.served.p99, 'ms'),
    figure('rejected cycles', outcomes.rejected.count, ''),
    figure('rejected cycle, p50', outcomes.rejected.p50, 'ms'),
    figure('rejected cycle, p99', outcomes.rejected.p99, 'ms'),
    figure('timed-out cycles', outcomes.late.count + outcomes.gone.count, ''),
    figure('other failures', outcomes.failed.count, '', 0),
    figure('attempts per request', load.attemptsPerRequest, 'x'),
    figure('leases lost', load.leasesLost, '', 0),
  ]
}
