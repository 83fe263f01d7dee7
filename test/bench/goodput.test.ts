/** Tests goodput and recovery detection, which the recovery figures of `storm` and `slowdisk` depend on. */

import { Goodput } from '#bench/measure/goodput.js'
import t from '#tap'

/** 100 served units per second from t = 1000 ms, except during the given outages. */
function served(...without: readonly (readonly [fromMs: number, untilMs: number])[]): Goodput {
  const goodput = new Goodput(1_000, 11_000)
  for (let atMs = 1_000; atMs < 11_000; atMs += 10) {
    if (!without.some(([fromMs, untilMs]) => atMs >= fromMs && atMs < untilMs)) goodput.count(atMs)
  }
  return goodput
}

t.test('units are counted at their scheduled start time', async (t) => {
  const goodput = served([3_000, 4_000])
  t.equal(goodput.perS(1_000, 3_000), 100)
  t.equal(goodput.perS(3_000, 4_000), 0)
  t.equal(goodput.perS(2_000, 4_000), 50)
})

t.test('recovery is the start of three consecutive good intervals', async (t) => {
  const back = (goodput: Goodput) => goodput.recoveryMs(95, 3_000, 11_000, 1_000)
  t.equal(back(served()), 0)
  t.equal(back(served([3_000, 5_000])), 2_000)
  t.equal(back(served([3_000, 5_000], [6_500, 6_600])), 3_600, 'a relapse')
  t.equal(back(served([7_000, 7_500])), 4_500, 'a later relapse')
  t.equal(back(served([3_000, 8_500])), 8_000, 'too late to confirm recovery: returns the whole period')
})

t.test('a curve has one point per interval', async (t) => {
  const curve = served([3_000, 4_000]).curve(1_000)
  t.equal(curve.length, 10)
  t.same(curve.slice(0, 4), [
    [0.5, 100],
    [1.5, 100],
    [2.5, 0],
    [3.5, 100],
  ])
})
