/** Runs the take scenarios, and summarizes what their seeds exercised. */
import { ELECTION_TIMEOUT_MS } from '#server/log/index.js'
import type { EngineName } from '../engines/engine.js'
import { Prng } from '../env/prng.js'
import type { Run, SimulationOptions } from '../simulation.js'
import { changeCoverage, runChanges } from './changes.js'
import { TakeCluster } from './cluster.js'
import { DENIAL_COVERAGE, runDenials } from './denials.js'

export const TAKE_SCENARIOS = ['denials', 'changes'] as const
export type TakeScenario = (typeof TAKE_SCENARIOS)[number]

/** From this many seeds on, a scenario must have exercised everything that it lists. */
export const TAKE_SEEDS = 40
const EXAMPLES_MAX = 3
const ELECTION_TIMEOUTS_MS = [ELECTION_TIMEOUT_MS.min, ELECTION_TIMEOUT_MS.default, 1_000, ELECTION_TIMEOUT_MS.max]

interface TakeRun extends Run {
  readonly counts: ReadonlyMap<string, number>
}

/** Runs one seed to completion or to the first violation. */
export async function simulateTakes(
  seed: number,
  scenario: TakeScenario,
  { engine, sizes }: SimulationOptions,
): Promise<TakeRun> {
  const rng = new Prng(seed)
  // A single member has no state that another could outdate.
  const options =
    scenario === 'denials'
      ? { sizes, electionTimeoutMs: ELECTION_TIMEOUT_MS.default }
      : { sizes: sizes.map((size) => Math.max(3, size)), electionTimeoutMs: rng.pick(ELECTION_TIMEOUTS_MS) }
  const cluster = new TakeCluster({ ...options, engine }, rng.fork())
  const { scheduler, trace, invariants, counts } = cluster
  let done = false
  const run = scenario === 'denials' ? runDenials : runChanges
  run(cluster, rng).then(
    () => (done = true),
    (error: Error) => invariants.fail(`the scenario threw: ${error.stack}`),
  )
  await scheduler.run(
    () => done || invariants.violation !== null,
    (order) => trace.mix(order),
  )
  if (!done) invariants.fail('deadlock: no steps are scheduled')
  const { violation } = invariants
  const { nowMs: simulatedMs, steps } = scheduler
  const flags = `--takes ${scenario}`
  // A violation lists the takes around it. It is found later, so the latest events say nothing about it.
  return { engine, seed, violation, hash: trace.hash, simulatedMs, steps, lastEvents: [], flags, counts }
}

export class TakeSummary {
  passed = 0
  failed = 0
  readonly #counts: Map<string, number>
  /** The seeds in which each thing occurred first. */
  readonly #examples = new Map<string, readonly number[]>()

  constructor(scenario: TakeScenario, engine: EngineName) {
    const required = scenario === 'denials' ? DENIAL_COVERAGE : changeCoverage(engine)
    this.#counts = new Map(required.map((what) => [what, 0]))
  }

  add({ seed, violation, counts }: TakeRun): void {
    if (violation === null) this.passed++
    else this.failed++
    for (const [what, count] of counts) {
      this.#counts.set(what, (this.#counts.get(what) ?? 0) + count)
      this.#examples.set(what, [...(this.#examples.get(what) ?? []), seed].slice(0, EXAMPLES_MAX))
    }
  }

  get coverageGaps(): readonly string[] {
    return this.passed + this.failed < TAKE_SEEDS ? [] : this.allGaps
  }

  get allGaps(): readonly string[] {
    return [...this.#counts].flatMap(([what, count]) => (count === 0 ? [`never occurred: ${what}`] : []))
  }

  lines(): string[] {
    const seedsOf = (what: string) => this.#examples.get(what)?.join(', ') ?? 'none'
    return [...this.#counts].map(
      ([what, count]) => `  ${what.padEnd(48)}${String(count).padStart(8)}  seeds: ${seedsOf(what)}`,
    )
  }
}
