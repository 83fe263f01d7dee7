import t from '#tap'
import { checkHistories } from './model/trial.js'

t.test('the machine matches the naive model across reloads and replays', async (t) => checkHistories(t, 400))
t.test('it also does with mixed slots', async (t) => checkHistories(t, 120, true))
