import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { LedgerTrial } from './ledger.js'
import { checkHistories } from './trial.js'

t.test('allowances match the naive model, across restarts and replays', async (t) => checkHistories(t, scaled(25, 3)))

t.test('each settle corrects the plan of its take, on its side of every reset and subscription', async (t) => {
  const count = scaled(40, 12)
  let settles = 0
  checkHistories(t, count, (seed) => {
    const trial = new LedgerTrial(seed)
    trial.run()
    settles += trial.settles
  })
  t.ok(settles > 25 * count, `the exceptions leave enough takes to be settled: ${settles}`)
})
