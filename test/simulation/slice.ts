/**
 * Runs simulations as tests. `npm test` uses fixed seeds. `npm run test:long` derives seeds from the commit and splits
 * them over several files, which run in parallel. Use `npm run sim` for more seeds.
 */
import t from 'tap'
import { SEED } from '../support/seed.js'
import { report, SIZES, Summary } from './seeds.js'
import { SimulationWorker } from './simulation-worker.js'

/** Must be at least EVERY_KIND_SEEDS, so that each slice checks fault coverage. */
const SLICE_SEEDS = 50
/** A slice takes a minute on an idle machine, and much longer on a busy one. */
const LONG = { timeout: 900_000 }

/** Slice 1 holds the first 50 seeds, and so on. */
export const testSlice = (slice: number): void =>
  testSeeds({ first: SEED + (slice - 1) * SLICE_SEEDS, count: SLICE_SEEDS, twice: 5 })

/** Runs `count` seeds. The first `twice` of them run twice, to check determinism. */
export function testSeeds({ first, count, twice }: { first: number; count: number; twice: number }): void {
  t.setTimeout(LONG.timeout)
  t.test('invariants hold under faults, the cluster recovers, and runs are deterministic', LONG, async (t) => {
    const summary = new Summary()
    const worker = new SimulationWorker()
    t.teardown(() => worker.end())
    for (let seed = first; seed < first + count && summary.failed === 0; seed++) {
      const outcome = (await worker.run(seed, { sizes: SIZES, twice: seed < first + twice }))!
      summary.add(outcome)
      if (outcome.violation !== null) t.fail(report(outcome, SIZES))
    }
    for (const line of summary.lines()) t.comment(line)
    if (summary.failed === 0)
      t.equal(summary.coverageGaps.join(), '', 'every fault kind occurred, and the histories got verdicts')
    t.equal(summary.failed, 0, `${summary.passed} seeds passed, starting at ${first}`)
  })
}
