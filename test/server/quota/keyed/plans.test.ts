/** Plans: each take may choose a limit, but a key has one bucket for all of them. */
import { ERRORS, EXCEEDED, OK, OPERATIONS, TAKE, TAKEN } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from '#tap'
import { detailOf, takenOf } from '../../../support/replies.js'
import { type Options, PER_KEY, QuotaCluster } from './fixture.js'

const HOUR_MS = 3_600_000
const hourly = (tokens: number) => ({ tokens, perMs: HOUR_MS })
const PLANS = {
  ...PER_KEY,
  bandwidths: [hourly(10)],
  plans: {
    pro: { bandwidths: [hourly(100)] },
    burst: { bandwidths: [hourly(100), { tokens: 20, perMs: 60_000 }] },
  },
}

const afterBarrier = () => new Promise((resolve) => setImmediate(resolve))

function setup() {
  const cluster = new QuotaCluster()
  cluster.set('q', PLANS)
  const take = (at: number, cost: number, plan?: string, options: Options = {}) => {
    const call = cluster.take(at, [['q', 'k', cost, plan]], options)
    for (let ms = 0; call.outcome === null && ms < 1_000; ms++) cluster.clock.advance(1)
    return call.outcome!
  }
  const left = (at: number, plan?: string) => {
    const { code, fields } = take(at, 1, plan, { mode: TAKE.peek })
    return (code === OK ? fields.slice(1, 3) : fields.slice(2, 4)) as number[]
  }
  return { made: cluster, take, left }
}

t.test('usage carries over a change of plan, at any member and to the next leader', async (t) => {
  for (const at of [0, 1]) {
    const { made: cluster, take, left } = setup()
    t.match(takenOf(take(at, 10)), { taken: 10, remaining: 0, limit: 10 })
    t.match(take(at, 1), { code: ERRORS.QUOTA_EXCEEDED.wire })
    t.match(takenOf(take(at, 60, 'pro')), { taken: 60, remaining: 30, limit: 100 }, 'ten were used before')
    t.same(
      [left(2), left(2, 'pro'), left(1, 'burst')],
      [
        [0, 10],
        [30, 100],
        [20, 20],
      ],
    )
    t.match(take(at, 1), { code: ERRORS.QUOTA_EXCEEDED.wire }, 'with the lower plan nothing is left')
    t.same(left(2, 'pro'), [30, 100], 'the denied take did not convert the bucket')
    cluster.clock.advance(QUOTA_LIMITS.syncMs)
    cluster.elect(2)
    t.same(left(0, 'pro'), [30, 100])
    cluster.clock.advance(0.65 * HOUR_MS)
    t.same(
      [left(1), left(1, 'pro')],
      [
        [5, 10],
        [95, 100],
      ],
      'it refills at the rate of its last plan',
    )
    t.match(take(1, 5), { code: OK })
    t.same(
      [left(2), left(2, 'pro')],
      [
        [0, 10],
        [90, 100],
      ],
    )
  }
})

t.test('a key whose plan is removed falls back to the default limit and keeps its usage', async (t) => {
  const { made: cluster, take, left } = setup()
  t.match(take(1, 4, 'pro'), { code: OK })
  cluster.set('q', { ...PLANS, plans: { burst: PLANS.plans.burst } })
  t.same(
    [left(1), left(2, 'burst')],
    [
      [6, 10],
      [20, 20],
    ],
  )
  t.match(take(0, 6), { code: OK })
  t.match(take(0, 1), { code: ERRORS.QUOTA_EXCEEDED.wire })
})

t.test("a cost above the plan's burst and an unknown plan are rejected", async (t) => {
  const { made: cluster, take } = setup()
  t.match(take(1, 100, 'pro'), { code: OK })
  const call = [cluster.take(1, [['q', 'k', 101, 'pro']]), cluster.take(1, [['q', 'k', 1, 'gold']])]
  await afterBarrier()
  t.match(
    call.map(({ outcome }) => detailOf(outcome!)),
    [/q admits 100 at once/, /q has no plan gold/],
  )
})

t.test('a plan assigned to a key overrides the plan that a take names', async (t) => {
  const { made: cluster, take, left } = setup()
  cluster.keyPlans.set('q k', 'pro')
  t.same(
    [left(1), left(2, 'burst')],
    [
      [100, 100],
      [100, 100],
    ],
  )
  t.match(takenOf(take(1, 90)), { taken: 90, remaining: 10, limit: 100 })
  cluster.keyPlans.clear()
  t.match(take(0, 1), { code: ERRORS.QUOTA_EXCEEDED.wire })
})

t.test('a follower that becomes the leader does not deny a pending take by a former plan', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q', { perKey: true, bandwidths: ['1/h'], plans: { pro: { bandwidths: ['100/h'] } } })
  cluster.elect(null)
  const takes = [cluster.take(1, [['q', 'k']]), cluster.take(1, [['q', 'k']])]
  cluster.keyPlans.set('q k', 'pro')
  cluster.elect(1)
  cluster.clock.advance(50)
  await afterBarrier()
  t.match(takes, [{ outcome: { code: OK } }, { outcome: { code: OK } }])
})

t.test("the reply to an adjustment uses the key's last plan", async (t) => {
  const { made: cluster, take } = setup()
  t.match(take(0, 40, 'pro'), { code: OK })
  t.match(cluster.adjust(0, 'k', -30, 'a').outcome, { code: OK, fields: [90, 100, Number, false] })
})

t.test('a take denied under a lower plan gets an accurate retry time', async (t) => {
  for (const [at, mode] of [
    [0, TAKE.peek],
    [1, TAKE.all],
  ] as const) {
    const { made: cluster, take } = setup()
    t.match(take(at, 60, 'pro'), { code: OK })
    const { code, fields } = take(at, 1, undefined, { mode })
    const { retryAfterMs, remaining, resetMs } = EXCEEDED.decode(fields)
    t.match([code, remaining], [ERRORS.QUOTA_EXCEEDED.wire, 0])
    t.ok(Math.abs(resetMs - 0.6 * HOUR_MS) < 2_000, 'the bucket is full when it is full under pro')
    cluster.clock.advance(0.5 * HOUR_MS)
    t.match(take(at, 1), { code: ERRORS.QUOTA_EXCEEDED.wire }, 'ten are still missing')
    cluster.clock.advance(retryAfterMs - 0.5 * HOUR_MS)
    t.match(take(at, 1), { code: OK })
  }
})

const daily = (tokens: number) => ({ tokens, perMs: 24 * HOUR_MS })
const SECOND = { tokens: 100, perMs: 1_000 }

t.test("daily usage counts against the new plan's daily bandwidth, not its per-second one", async (t) => {
  const { made: cluster, take, left } = setup()
  cluster.set('q', { ...PER_KEY, bandwidths: [daily(10_000)], plans: { pro: { bandwidths: [SECOND, daily(10_130)] } } })
  take(1, 10_000)
  t.match(take(1, 100, 'pro'), { code: OK })
  cluster.clock.advance(1_000)
  t.same(left(2, 'pro'), [30, 100])
})

t.test("a take denied under a faster plan waits at that plan's rate", async (t) => {
  const { made: cluster, take } = setup()
  cluster.set('q', { ...PER_KEY, bandwidths: [daily(100)], plans: { pro: { bandwidths: [SECOND] } } })
  take(0, 100)
  const retryAfterMs = EXCEEDED.decode(take(0, 50, 'pro').fields).retryAfterMs
  t.ok(retryAfterMs >= 499 && retryAfterMs <= 510, `${retryAfterMs} ms`)
  cluster.clock.advance(retryAfterMs)
  t.match(take(0, 50, 'pro'), { code: OK })
})

t.test('a changed limit applies to idle keys too, and does not cancel debt', async (t) => {
  const { made: cluster, left } = setup()
  const look = () => OPERATIONS.keyChange.reply.decode(cluster.adjust(0, 'k', 0, 'look').outcome!.fields)
  const hours = () => Math.round(look().resetMs / HOUR_MS)
  cluster.adjust(0, 'k', 100, 'debt')
  cluster.set('q', { ...PLANS, plans: {} })
  t.equal(hours(), 10)
  cluster.set('q', { ...PER_KEY, bandwidths: [hourly(1)] })
  t.equal(hours(), 10, 'the debt takes no longer under a lower limit')
  cluster.set('q', PER_KEY)
  cluster.clock.advance(3_000)
  t.same(left(0), [100, 100])
})

t.test('an admission reports when all bandwidths are full and when the limiting one has another token', async (t) => {
  for (const at of [0, 1]) {
    const { made: cluster, take } = setup()
    cluster.set('q', { ...PER_KEY, bandwidths: [SECOND, daily(240)] })
    const times = (cost: number) => {
      const { remaining, resetMs, nextMs } = TAKEN.decode(take(at, cost).fields)
      cluster.clock.advance(1_000)
      return [remaining, Math.round(resetMs / HOUR_MS), nextMs]
    }
    t.same([100, 100, 10].map(times), [
      [0, 10, 10],
      [0, 20, 10],
      [30, 21, 360_000],
    ])
  }
})
