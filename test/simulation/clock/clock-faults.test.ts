import t from 'tap'
import { play } from './clock-faults.js'
import { springTraps } from './run-clock-faults.js'

t.test("the client's local end is never after the moment at which another may hold the lease", (t) =>
  springTraps(t, 1, 60),
)

t.test('a seed decides everything', async (t) => {
  for (const seed of [5, 6, 7, 8]) t.same(await play(seed), await play(seed))
})
