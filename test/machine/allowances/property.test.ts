import t from '#tap'
import { scaled } from '../../support/effort.js'
import { checkHistories } from './trial.js'

t.test('allowances match the naive model, across restarts and replays', async (t) => checkHistories(t, scaled(25, 3)))
