/**
 * Runs simulations as tests. `npm run test:long` derives seeds from the commit and splits
 * them over several files, which run in parallel. Use `npm run sim` for more seeds.
 */
import t from 'tap'
import { SEED } from '../support/seed.js'
import type { EngineName } from './engines/engine.js'
import { report, SIZES, Summary } from './seeds.js'
import { SimulationWorker } from './simulation-worker.js'
import { LONG } from './timeout.js'

/** Must be at least EVERY_KIND_SEEDS, so that each slice checks fault coverage. */
const SLICE_SEEDS: Readonly<Record<EngineName, number>> = { raft: 54, etcd: 40 }

/** An engine's slice 1 holds its first seeds, and so on. */
export function testSlice(engine: EngineName, slice: number): void {
  const count = SLICE_SEEDS[engine]
  testSeeds(engine, { first: SEED + (slice - 1) * count, count, twice: 4 })
}

/** Runs `count` seeds. The first `twice` of them run twice, to check determinism. */
export function testSeeds(
  engine: EngineName,
  { first, count, twice }: { first: number; count: number; twice: number },
): void {
  t.setTimeout(LONG.timeout)
  t.test(
    `on ${engine}, invariants hold under faults, the cluster recovers, and runs are deterministic`,
    LONG,
    async (t) => {
      const summary = new Summary(engine)
      const worker = new SimulationWorker()
      t.teardown(() => worker.end())
      for (let seed = first; seed < first + count && summary.failed === 0; seed++) {
        const outcome = (await worker.run(seed, { engine, sizes: SIZES, twice: seed < first + twice }))!
        summary.add(outcome)
        if (outcome.violation !== null) t.fail(report(outcome, SIZES))
      }
      for (const line of summary.lines()) t.comment(line)
      if (summary.failed === 0)
        t.equal(summary.coverageGaps.join(), '', 'every fault kind occurred, and the histories got verdicts')
      t.equal(summary.failed, 0, `${summary.passed} seeds passed, starting at ${first}`)
    },
  )
}
