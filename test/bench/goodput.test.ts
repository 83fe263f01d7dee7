/** When a load is served as before again: a judgement that every figure of recovery rests on. */
import t from 'tap'
import { Goodput } from '#bench/measure/goodput.js'

/** From 1000 on, 100 units a second that are served, but for those within these times. */
function served(...without: readonly (readonly [fromMs: number, untilMs: number])[]): Goodput {
  const goodput = new Goodput(1_000, 11_000)
  for (let atMs = 1_000; atMs < 11_000; atMs += 10) {
    if (!without.some(([fromMs, untilMs]) => atMs >= fromMs && atMs < untilMs)) goodput.count(atMs)
  }
  return goodput
}

t.test('units are counted by the moment at which they were to begin', async (t) => {
  const goodput = served([3_000, 4_000])
  t.equal(goodput.perS(1_000, 3_000), 100)
  t.equal(goodput.perS(3_000, 4_000), 0)
  t.equal(goodput.perS(2_000, 4_000), 50)
})

t.test('it is as before with the first of three good stretches in a row', async (t) => {
  const back = (goodput: Goodput) => goodput.backAfterMs(95, 3_000, 11_000, 1_000)
  t.equal(back(served()), 0)
  t.equal(back(served([3_000, 5_000])), 2_000)
  t.equal(back(served([3_000, 5_000], [6_500, 6_600])), 3_600, 'a relapse')
  t.equal(back(served([7_000, 7_500])), 4_500, 'a later one')
  t.equal(back(served([3_000, 8_500])), 8_000, 'too little is left to tell: all the time that there was')
})

t.test('a curve has a point for each stretch', async (t) => {
  const curve = served([3_000, 4_000]).curve(1_000)
  t.equal(curve.length, 10)
  t.same(curve.slice(0, 4), [
    [0.5, 100],
    [1.5, 100],
    [2.5, 0],
    [3.5, 100],
  ])
})
