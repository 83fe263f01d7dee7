/** What the overload scenarios work out from what they saw. */
import t from 'tap'
import { backAfterMs } from '#bench/clients/holders.js'
import { ceilingPerS } from '#bench/scenarios/overload.js'
import { pictures } from '#bench/scenarios/overload-charts.js'

t.test(
  'what refusals leave: each second of the processor goes to what is served, or to what is turned away',
  async (t) => {
    const ability = { perS: 1_000, servedUs: 250, refusedUs: 10 }
    t.equal(ceilingPerS(ability, 800), 800, 'there is nothing to refuse')
    t.equal(ceilingPerS(ability, 1_000), 1_000)
    const served = ceilingPerS(ability, 10_000)
    t.equal(Math.round(served * 250 + (10_000 - served) * 10), 250_000, 'both together take all that there is')
    t.equal(ceilingPerS(ability, 100_000), 0, 'refusals alone take all')
  },
)

t.test('a member is itself again with the first of ten good probes in a row', async (t) => {
  const good = Array.from({ length: 10 }, (_, i) => [2_000 + i * 50, 20] as const)
  t.equal(backAfterMs([[900, 5], ...good], 1_000, 100), 1_000, 'what was probed before does not count')
  t.equal(
    backAfterMs([...good, [1_950, null], [1_900, 20]], 1_000, 100),
    1_000,
    'not served; the order does not matter',
  )
  t.equal(backAfterMs([...good, [1_950, 101]], 1_000, 100), 1_000, 'served too late')
  t.ok(Number.isNaN(backAfterMs(good.slice(1), 1_000, 100)), 'it was seldom good so far')
})

t.test('its pictures show what was served, and how soon, over what was offered', async (t) => {
  const at = (offeredPerS: number) => ({ offeredPerS, goodputPerS: offeredPerS / 2, p99Ms: offeredPerS / 100 })
  const [goodput, p99] = pictures(1_000, [at(800), at(2_000)], [at(5_000)])
  const points = (picture = goodput) => picture!.lines.map((line) => line.points)
  t.same(points(), [
    [
      [800, 400],
      [2_000, 1_000],
    ],
    [[5_000, 2_500]],
  ])
  t.same(points(p99)[1], [[5_000, 50]])
  t.same(goodput!.marks, [{ at: 1_000, name: 'C' }])
})
