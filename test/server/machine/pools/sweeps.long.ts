/**
 * Containment and fleet replacement across pool sizes, shard sizes and both classes. replacement.test.ts runs a few of
 * these.
 */
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { MINUTE_MS, shapes, sweepContainment, sweepReplacement } from './scenarios.js'

const SHAPES = [
  ...shapes(scaled([4, 6, 12, 20], [4, 12]), [
    [1, 0],
    [2, 1],
    [4, 2],
    [8, 4],
  ]),
  ...shapes([40], [[2, 1]]),
  ...shapes(scaled([200], []), [[4, 2]]),
]

t.test('a poisonous tenant is contained for an hour', async (t) => {
  for (const shape of SHAPES) sweepContainment(t, shape, 59 * MINUTE_MS)
})

t.test('after a fleet is replaced, every tenant has a full shard of live workers', async (t) => {
  for (const shape of SHAPES) sweepReplacement(t, shape)
})

t.test('a fleet can be replaced in a pool that is at its workersMax', async (t) => {
  for (const shape of shapes(
    [1, 4, 20],
    [
      [1, 0],
      [4, 2],
    ],
  ))
    sweepReplacement(t, shape, true)
})
