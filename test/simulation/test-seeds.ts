/** Runs simulations as a test. */
import t from '#tap'
import { LONG } from './budget.js'
import type { EngineName } from './engines/engine.js'
import { report, SIZES, Summary } from './seeds.js'
import { SimulationWorker } from './simulation-worker.js'

/** Runs consecutive `seeds` until one fails. The first `twice` of them run twice, to check determinism. */
export function testSeeds(engine: EngineName, seeds: Iterable<number>, twice: number, allowances = false): void {
  const subject = allowances ? 'allowances' : 'invariants'
  const title = `on ${engine}, ${subject} hold under faults, the cluster recovers, and runs are deterministic`
  t.setTimeout(LONG.timeout)
  t.test(title, LONG, async (t) => {
    const summary = new Summary(engine)
    const worker = new SimulationWorker()
    t.teardown(() => worker.end())
    let first: number | undefined
    for (const seed of seeds) {
      first ??= seed
      const outcome = (await worker.run(seed, { engine, sizes: SIZES, allowances, twice: seed < first + twice }))!
      summary.add(outcome)
      if (outcome.violation !== null) return void t.fail(report(outcome, SIZES))
    }
    const replay = `npm run sim -- --engine ${engine} --from ${first} --seeds ${summary.passed}${allowances ? ' --allowances' : ''}`
    for (const line of [`seeds run: ${replay}`, ...summary.lines()]) t.comment(line)
    t.equal(summary.coverageGaps.join(), '', 'the seeds exercised what they should')
  })
}
