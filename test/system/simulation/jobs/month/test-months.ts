/** Defines a test for each kind of work. `TEST_HOLD_FORMAT=7` shows which alerts the statuses of 0.6.0 get wrong. */
import t from '#tap'
import { KINDS, type Period, simulateMonth } from './month.js'

export function testMonths(period: Period, seed: number): void {
  const held = process.env.TEST_HOLD_FORMAT
  const holdFormat = held === undefined ? undefined : Number(held)
  for (const kind of Object.keys(KINDS) as (keyof typeof KINDS)[])
    t.test(`the alerts of ${kind} are right for ${period.days} days, with seed ${seed}`, async (t) => {
      t.same(await simulateMonth(kind, period, seed, holdFormat), [])
    })
}
