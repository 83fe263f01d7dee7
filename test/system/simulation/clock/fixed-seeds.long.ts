import t from '#tap'
import { runScenario } from './clock-faults.js'
import { checkClockFaults } from './run-clock-faults.js'

const SEEDS = Array.from({ length: 60 }, (_, at) => 1 + at)

t.test('a lease expires locally before another client can acquire it', (t) => checkClockFaults(t, SEEDS))

t.test('the same seed gives the same outcome', async (t) => {
  for (const seed of [5, 6, 7, 8]) t.same(await runScenario(seed), await runScenario(seed))
})
