/** Measures loads in their steady state: warms each until it is flat, then alternates their rounds until they agree. */
import { cpuOfAll, measureCpu } from '../measure/cpu.js'
import { Latency, median } from '../measure/latency.js'
import { agreeingRounds, ROUNDS, warmUpState } from '../measure/steady.js'
import { type Figure, formatNumber, type Steadiness } from '../report/report.js'
import type { Bench } from '../scenario.js'
import { closedLoop, type LoadResult, type Unit } from './driver.js'

const UNITS = { perS: '/s', p50: 'ms', p99: 'ms', serverUs: 'us', clientUs: 'us', driverPercent: '%' } as const
export type Statistic = keyof typeof UNITS
type Statistics = Readonly<Record<Statistic, number>>

/** The options that a load must pass on to its loop. */
export interface Window {
  readonly seconds: number
  readonly warmSeconds: 0
  readonly observe: (intendedMs: number, latencyMs: number) => void
}

interface WindowResult extends Pick<LoadResult, 'ended' | 'failed' | 'unfinished' | 'latency'> {
  /** The total CPU time and the duration, if the client is another process. */
  readonly client?: { readonly cpuUs: number; readonly elapsedS: number }
}

export interface Load {
  readonly name: string
  /** The server processes. */
  readonly pids: readonly number[]
  /** The statistic on which the rounds must agree. */
  readonly main: 'perS' | 'p50' | 'serverUs'
  /** The length of the warm-up's windows. Default: that of a round. */
  readonly windowSeconds?: number
  run(window: Window): Promise<WindowResult>
}

/** Medians over the counted rounds, except `p99`, which is over all operations of all rounds. */
export interface Measured extends Statistics {
  readonly main: Load['main']
  /** All rounds, counted or not. */
  readonly rounds: readonly Statistics[]
  readonly steadiness: Steadiness
}

/** A closed loop. With one unit in flight it measures latency, and otherwise throughput. */
export function closedLoad(name: string, pids: readonly number[], unit: Unit, inFlight: number): Load {
  const run = (window: Window): Promise<LoadResult> => closedLoop({ unit, inFlight, ...window })
  return { name, pids, main: inFlight === 1 ? 'p50' : 'perS', run }
}

/** How many tries in a row may have failed operations. */
const TRIES_MAX = 20

interface Round extends Statistics {
  /** The operations that failed in earlier tries. */
  readonly failed: number
  /** CPU time per operation, of the servers and the driver together. */
  readonly cpuUs: number
}

/** A try with failed operations is void, and is repeated: a cold or stalled server sheds load, which is cheap. */
async function runRound({ name, pids, run }: Load, seconds: number, latency?: Latency): Promise<Round> {
  const observe = (_: number, latencyMs: number): void => latency?.record(latencyMs)
  let failed = 0
  for (let tries = 0; tries < TRIES_MAX; tries++) {
    const cost = await measureCpu(cpuOfAll(pids), () => run({ seconds, warmSeconds: 0, observe }))
    const { load, serverUs } = cost
    const { elapsedS, cpuUs } = load.client ?? { elapsedS: cost.elapsedS, cpuUs: cost.driverUs * load.ended }
    const clientUs = cpuUs / Math.max(1, load.ended)
    const driverPercent = cpuUs / elapsedS / 1e4
    if (load.unfinished > 0) throw new Error(`${name}: ${load.unfinished} operations did not finish`)
    failed += load.failed
    if (load.failed > 0) continue
    const { p50, p99 } = load.latency
    // The last operations and their time both count. A cutoff would favor the service that completes smaller batches.
    return {
      perS: load.ended / elapsedS,
      p50,
      p99,
      serverUs,
      clientUs,
      driverPercent,
      cpuUs: serverUs + clientUs,
      failed,
    }
  }
  throw new Error(`${name}: ${failed} operations failed, in ${TRIES_MAX} tries in a row`)
}

async function warmUp(load: Load, seconds: number): Promise<Steadiness['warmUp']> {
  const cpuUs: number[] = []
  while (warmUpState(cpuUs) === 'warming') cpuUs.push((await runRound(load, seconds)).cpuUs)
  return { seconds: cpuUs.length * seconds, flat: warmUpState(cpuUs) === 'flat', cpuUs }
}

/**
 * Measures each load for `seconds`, divided into rounds. Several loads alternate, so that changes in the machine's
 * speed affect them alike. Throws if operations keep failing.
 */
export async function measureSteady<const Loads extends readonly Load[]>(
  { seconds, progress }: Pick<Bench, 'seconds' | 'progress'>,
  loads: Loads,
): Promise<{ [I in keyof Loads]: Measured }> {
  const roundSeconds = seconds / ROUNDS.counted
  const runs = []
  for (const load of loads)
    runs.push({
      load,
      warmUp: await warmUp(load, load.windowSeconds ?? roundSeconds),
      rounds: [] as Round[],
      latency: new Latency(),
    })
  for (let round = 1; round <= ROUNDS.max; round++) {
    // The order reverses, so that a service's background work does not always slow the same neighbor.
    for (const { load, rounds, latency } of round % 2 === 1 ? runs : runs.toReversed())
      rounds.push(await runRound(load, roundSeconds, latency))
    if (runs.every(({ load, rounds }) => agreeingRounds(rounds, (one) => one[load.main]) !== null)) break
  }
  return runs.map(({ load: { name, main }, warmUp, rounds, latency }): Measured => {
    const counted = agreeingRounds(rounds, (one) => one[main]) ?? rounds
    const of = (statistic: Statistic): number => median(counted.map((one) => one[statistic]))
    progress(
      `${name}: ${formatNumber(of(main))} ${UNITS[main]}, after a warm-up of ${formatNumber(warmUp.seconds)} s and ${rounds.length} rounds`,
    )
    return {
      perS: of('perS'),
      p50: of('p50'),
      p99: latency.percentiles().p99,
      serverUs: of('serverUs'),
      driverPercent: of('driverPercent'),
      clientUs: of('clientUs'),
      main,
      rounds,
      steadiness: {
        warmUp,
        rounds: rounds.map((round) => round[main]),
        failed: rounds.reduce((sum, { failed }) => sum + failed, 0),
      },
    }
  }) as { [I in keyof Loads]: Measured }
}

/** One statistic as a figure. The load's main statistic carries the warm-up and the rounds. */
export function figureFrom(name: string, measured: Measured, statistic: Statistic): Figure {
  const { main, steadiness } = measured
  return { name, value: measured[statistic], unit: UNITS[statistic], ...(statistic === main && { steadiness }) }
}

export function loadFigures(name: string, measured: Measured): Figure[] {
  return [
    figureFrom(name, measured, 'perS'),
    figureFrom(`${name}, p50`, measured, 'p50'),
    figureFrom(`${name}, p99`, measured, 'p99'),
    figureFrom(`${name}, server CPU each`, measured, 'serverUs'),
    figureFrom(`${name}, client CPU each`, measured, 'clientUs'),
    figureFrom(`${name}, driver CPU`, measured, 'driverPercent'),
  ]
}
