import t from 'tap'
import { liveLives } from './model/trial.js'

t.setTimeout(900_000)

t.test('the machine matches the naive model across reloads and replays', { timeout: 900_000 }, async (t) =>
  liveLives(t, 10_000),
)
