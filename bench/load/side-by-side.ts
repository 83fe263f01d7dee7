/** Compares the rate-limit decisions of Leasehold and Redis in alternating closed loops. */
import type { Figure, Target } from '../report/report.js'
import type { Bench } from '../scenario.js'
import type { Unit } from './driver.js'
import { closedLoad, loadFigures, measureSteady } from './steady-load.js'

const TARGET: Target = { sense: 'at least', times: 1, of: 'absolute' }

/** One side of a comparison: its decisions, and its server processes. */
export interface Decider {
  readonly unit: Unit
  readonly pids: readonly number[]
}

export async function compare(
  bench: Pick<Bench, 'seconds' | 'progress'>,
  label: string,
  inFlight: number,
  leasehold: Decider,
  redis: Decider | null,
): Promise<Figure[]> {
  const loads = [closedLoad(label, leasehold.pids, leasehold.unit, inFlight)]
  if (redis !== null) loads.push(closedLoad(`${label}, Redis`, redis.pids, redis.unit, inFlight))
  const measured = await measureSteady(bench, loads)
  const figures = measured.flatMap((one, i) => loadFigures(`${loads[i]!.name}: decisions`, one))
  if (redis === null) return figures
  const value = measured[0]!.perS / measured[1]!.perS
  return [...figures, { name: `${label}: Leasehold / Redis`, value, unit: 'x', target: TARGET }]
}
