import { join } from 'node:path'
import t from 'tap'
import { failedSeeds, report, SIZES } from './seeds.js'
import { Lane } from './worker-pool.js'

const LONG = { timeout: 900_000 }
t.setTimeout(LONG.timeout)

t.test('the regression seeds pass', LONG, async (t) => {
  const lane = new Lane()
  t.teardown(() => lane.end())
  for (const seed of failedSeeds(join(import.meta.dirname, '..', '..', '..'))) {
    const outcome = (await lane.play(seed, { sizes: SIZES, twice: false }))!
    t.equal(outcome.breach, null, outcome.breach === null ? `seed ${seed}` : report(outcome, SIZES))
  }
})
