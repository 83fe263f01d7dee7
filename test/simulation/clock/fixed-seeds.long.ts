import t from 'tap'
import { LONG } from '../timeout.js'
import { runScenario } from './clock-faults.js'
import { checkClockFaults } from './run-clock-faults.js'

t.setTimeout(LONG.timeout)

t.test('a lease expires locally before another client can acquire it', LONG, (t) => checkClockFaults(t, 1, 60))

t.test('the same seed gives the same outcome', LONG, async (t) => {
  for (const seed of [5, 6, 7, 8]) t.same(await runScenario(seed), await runScenario(seed))
})
