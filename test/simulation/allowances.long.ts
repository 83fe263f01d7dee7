/** The allowance scenario with three members, on a seed that never changes. It must catch the mutants of allowances. */
import t from '#tap'
import { LONG } from './budget.js'
import { report, SIZES } from './seeds.js'
import { SimulationWorker } from './simulation-worker.js'

const SEED = 2

t.setTimeout(LONG.timeout)

t.test('allowances are exact under faults, while one clock jumps by a year', LONG, async (t) => {
  const worker = new SimulationWorker()
  t.teardown(() => worker.end())
  const outcome = (await worker.run(SEED, { engine: 'raft', sizes: SIZES, allowances: true, twice: false }))!
  if (outcome.violation !== null) return void t.fail(report(outcome, SIZES))
  for (const [what, count] of Object.entries(outcome.allowances!)) t.ok(count > 0, `${what}: ${count}`)
})
