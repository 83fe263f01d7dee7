/** Compares the rate-limit decisions of Leasehold and Redis in alternating closed loops. */
import { type CpuCost, cpuOfAll, measureCpu } from '../measure/cpu.js'
import { median } from '../measure/latency.js'
import type { Figure, Target } from '../report/report.js'
import type { Bench } from '../scenario.js'
import { closedLoop, type Unit } from './driver.js'

export const REDIS_ROUNDS = 3
const TARGET: Target = { sense: 'at least', times: 1, of: 'absolute' }

/** One side of a comparison: its decisions, and its server processes. */
export interface Decider {
  readonly unit: Unit
  readonly pids: readonly number[]
}

async function decisions({ unit, pids }: Decider, inFlight: number, seconds: number): Promise<CpuCost> {
  const cost = await measureCpu(cpuOfAll(pids), () => closedLoop({ unit, inFlight, seconds }))
  if (cost.load.failed > 0) throw new Error(`${cost.load.failed} decisions failed`)
  return cost
}

function decisionFigures(label: string, rounds: readonly CpuCost[]): Figure[] {
  return [
    { name: `${label}: decisions`, value: median(rounds.map(({ load }) => load.perS)), unit: '/s' },
    { name: `${label}: p50`, value: median(rounds.map(({ load }) => load.latency.p50)), unit: 'ms' },
    { name: `${label}: p99`, value: median(rounds.map(({ load }) => load.latency.p99)), unit: 'ms' },
    { name: `${label}: server CPU per decision`, value: median(rounds.map(({ serverUs }) => serverUs)), unit: 'us' },
    { name: `${label}: driver CPU`, value: median(rounds.map(({ driverPercent }) => driverPercent)), unit: '%' },
  ]
}

/** The two alternate, so that changes in the machine's speed affect both. Figures are medians over the rounds. */
export async function compare(
  bench: Pick<Bench, 'seconds' | 'progress'>,
  label: string,
  inFlight: number,
  leasehold: Decider,
  redis: Decider | null,
): Promise<Figure[]> {
  const ours: CpuCost[] = []
  const theirs: CpuCost[] = []
  for (let round = 0; round < REDIS_ROUNDS; round++) {
    ours.push(await decisions(leasehold, inFlight, bench.seconds / 2))
    if (redis !== null) theirs.push(await decisions(redis, inFlight, bench.seconds / 2))
  }
  const figures = decisionFigures(label, ours)
  bench.progress(`${label}: ${Math.round(figures[0]!.value)}/s`)
  if (redis === null) return figures
  const ratio = median(ours.map(({ load }, round) => load.perS / theirs[round]!.load.perS))
  return [
    ...figures,
    ...decisionFigures(`${label}, Redis`, theirs),
    { name: `${label}: Leasehold / Redis`, value: ratio, unit: 'x', target: TARGET },
  ]
}
