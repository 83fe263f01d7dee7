import t from 'tap'
import { liveLives } from './model/trial.js'

t.test('the machine is its naive model, through reloads and replays', async (t) => liveLives(t, 400))
