import t from 'tap'
import { liveLives } from './model/trial.js'

t.test('the machine matches the naive model across reloads and replays', async (t) => liveLives(t, 400))
