import {
  bottleneckFigures,
  costFigures,
  failureFigures,
  rotated,
  type ScalingRound,
  throughputFigures,
} from '#bench/measure/scaling.js'
import { type Figure, meets } from '#bench/report/report.js'
import t from '#tap'

const BUDGET = { coresPerMember: 0.25, machineCores: 2 }

function round(changes: Partial<ScalingRound> = {}): ScalingRound {
  const counts = { succeededPerS: 1_000, succeeded: 1_000, failed: 0, leaderChanges: 0, stallMs: 40 }
  return { ...counts, memberCores: [[0.25]], etcdCores: 0.25, driverCores: 0.125, ...changes }
}

const valuesOf = (figures: readonly Figure[]) => Object.fromEntries(figures.map(({ name, value }) => [name, value]))

function missesOf(changes: Partial<ScalingRound>): string[] {
  const rounds = [round(changes)]
  return [...bottleneckFigures(rounds, BUDGET), ...failureFigures(rounds)]
    .filter(({ target, value }) => target !== undefined && !meets(target, value))
    .map(({ name }) => name)
}

t.test('every item comes first in turn', async (t) => {
  t.same(
    [0, 1, 2, 3].map((by) => rotated(['a', 'b', 'c'], by).join('')),
    ['abc', 'bca', 'cab', 'abc'],
  )
})

t.test('a ratio divides runs of the same round, so that a slow round cancels out', async (t) => {
  const rounds = (...rates: number[]) => rates.map((succeededPerS) => round({ succeededPerS }))
  t.same(valuesOf(throughputFigures(rounds(150, 100, 500), rounds(100, 50, 200))), {
    throughput: 150,
    ratio: 2,
    'lowest ratio': 1.5,
    'highest ratio': 2.5,
  })
})

t.test('a cluster counts as saturated if its busiest member is, whichever that is', async (t) => {
  const rounds = [round({ memberCores: [[0.25, 0.125]] }), round({ memberCores: [[0.0625, 0.25]], etcdCores: 0.75 })]
  t.same(valuesOf(bottleneckFigures(rounds, BUDGET)), {
    'member 1, share of its CPU limit': 100,
    'member 2, share of its CPU limit': 37.5,
    'saturation of the least busy cluster': 100,
    'highest share of a CPU limit': 100,
    'etcd, share of a core': 50,
    'driver, share of a core': 12.5,
    'share of all cores in use': 48.4375,
  })
})

t.test('anything else that limits the load misses a target', async (t) => {
  t.same(missesOf({}), [])
  t.same(missesOf({ memberCores: [[0.25], [0.2]] }), ['saturation of the least busy cluster'])
  t.same(missesOf({ memberCores: [[0.25], [0.3]] }), ['highest share of a CPU limit'])
  t.same(missesOf({ driverCores: 0.9 }), ['driver, share of a core'])
  t.same(missesOf({ etcdCores: 1.5 }), ['share of all cores in use'])
  t.same(missesOf({ succeeded: 990, failed: 10 }), [])
  t.same(missesOf({ succeeded: 989, failed: 11 }), ['share of failed operations'])
  t.same(missesOf({ leaderChanges: 1 }), ['leader changes'])
})

t.test('members that are still warming up miss a target', async (t) => {
  const figures = (...rates: number[]) => costFigures(rates.map((succeededPerS) => round({ succeededPerS })))
  const warming = figures(500, 750, 1_250, 1_250, 1_250)
  t.same(valuesOf(warming), { "members' CPU time per operation": 250, 'fall in CPU time per operation': 50 })
  const isWarm = ([, fall]: Figure[]) => meets(fall!.target!, fall!.value)
  t.equal(isWarm(warming), false)
  t.equal(isWarm(figures(950, 1_000, 500, 1_050, 1_000)), true)
})
