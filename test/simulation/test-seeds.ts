/** Runs simulations as a test. */
import t from '#tap'
import type { EngineName } from './engines/engine.js'
import { report, SIZES, Summary } from './seeds.js'
import { SimulationWorker } from './simulation-worker.js'

/** `mixed` has the lease, quota and pool workloads. */
export type Scenario = 'mixed' | 'allowances'

export interface SeedTest {
  readonly engine: EngineName
  readonly scenario: Scenario
  readonly seeds: Iterable<number>
  /** How many of the first seeds run twice, to check determinism. */
  readonly twice: number
  /** Requires every fault kind and workload to occur, however few the seeds are. */
  readonly exhaustive?: boolean
}

/** Defines a test that runs the seeds until one fails. */
export function testSeeds({ engine, scenario, seeds, twice, exhaustive = false }: SeedTest): void {
  const allowances = scenario === 'allowances'
  const subject = allowances ? 'allowances' : 'invariants'
  t.test(`on ${engine}, ${subject} hold under faults, the cluster recovers, and runs are deterministic`, async (t) => {
    const summary = new Summary(engine)
    const worker = new SimulationWorker()
    t.teardown(() => worker.end())
    for (const seed of seeds) {
      const outcome = (await worker.run(seed, { engine, sizes: SIZES, allowances, twice: summary.passed < twice }))!
      summary.add(outcome)
      if (outcome.violation !== null) return void t.fail(report(outcome, SIZES))
    }
    for (const line of [`seeds run: ${summary.passed} (${engine}, ${scenario})`, ...summary.lines()]) t.comment(line)
    const gaps = exhaustive ? summary.allGaps : summary.coverageGaps
    t.same(gaps, [], 'the seeds exercise every fault kind and workload; see test/simulation/README.md')
  })
}
