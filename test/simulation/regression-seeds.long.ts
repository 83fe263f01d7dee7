import { join } from 'node:path'
import t from '#tap'
import { LONG } from './budget.js'
import { regressionSeeds, report, SIZES } from './seeds.js'
import { SimulationWorker } from './simulation-worker.js'

t.setTimeout(LONG.timeout)

t.test('the regression seeds pass', LONG, async (t) => {
  const worker = new SimulationWorker()
  t.teardown(() => worker.end())
  for (const seed of regressionSeeds(join(import.meta.dirname, '..', '..', '..'))) {
    const outcome = (await worker.run(seed, { engine: 'raft', sizes: SIZES, twice: false }))!
    t.equal(outcome.violation, null, outcome.violation === null ? `seed ${seed}` : report(outcome, SIZES))
  }
})
