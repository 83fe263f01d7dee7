import t from 'tap'
import { checkHistories } from './model/trial.js'

t.test('the machine matches the naive model across reloads and replays', async (t) => checkHistories(t, 400))
