/** How scarce quota tokens are divided: fair shares, minimum grants, reservations and credit for queued takes. */

import { type Demand, INTERNAL_OP, PRIORITY_FORMAT, type Priority, type QuotaSpec } from '@leasehold/protocol'
import t from '#tap'
import { per, QuotaFixture, set, specOf } from './fixture.js'

t.test('scarce tokens are divided by demand and weight, with guaranteed shares first', async (t) => {
  const demands = (...counts: number[]): Demand[] => counts.map((count) => [count, 1, 1] as const)
  const f = new QuotaFixture({}, ['n1', 'n2'])
  const small = specOf([per(1, 60_000, 120)])
  f.do(set('q', small))
  const { drawn } = f.allocate(f.makeDraw('n1', { q: demands(1_000) }), f.makeDraw('n2', { q: demands(60, 10) }))
  t.same(
    drawn.map(({ outcomes }) => outcomes[0]!.granted),
    [55, 65],
  )
  const child = (more: Partial<QuotaSpec>) => specOf([per(1, 60_000, 1_000)], { parent: 'p', ...more })
  const shares = (a: Partial<QuotaSpec>, b: Partial<QuotaSpec>, wants: Record<string, number>) => {
    const fixture = new QuotaFixture()
    fixture.do(set('p', small))
    fixture.do(set('a', child(a)))
    fixture.do(set('b', child(b)))
    return fixture.granted('n1', wants)
  }
  t.same(shares({}, {}, { a: 1_000, b: 1_000 }), [60, 60])
  t.same(shares({ weight: 3 }, {}, { a: 1_000, b: 1_000 }), [90, 30])
  t.same(shares({}, {}, { a: 100, b: 10 }), [100, 10])
  t.same(shares({ guaranteedPercent: 75 }, {}, { a: 1_000, b: 1_000 }), [105, 15], 'the rest by weight')
  t.same(shares({ guaranteedPercent: 75, borrow: false }, {}, { a: 1_000, b: 1_000 }), [90, 30])
  t.same(shares({ guaranteedPercent: 20, borrow: false }, {}, { a: 10, b: 10 }), [10, 10], 'a share of all available')
  t.same(shares({}, {}, { a: 1_000, b: 1_000, p: 1_000 }), [40, 40, 40], 'a draw on the parent counts as a child')
  const deep = new QuotaFixture()
  deep.do(set('g', specOf([per(1, 60_000, 60)])))
  deep.do(set('p', specOf([per(1, 60_000, 120)], { parent: 'g' })))
  deep.do(set('a', child({ guaranteedPercent: 50 })))
  deep.do(set('o', specOf([per(1, 60_000, 120)], { parent: 'g' })))
  t.same(deep.granted('n1', { a: 100, p: 100, o: 100 }), [23, 7, 30])
})

t.test('a demand with a minimum is met in full, or gets no tokens that others could use', async (t) => {
  const whole = (...counts: number[]): Demand[] => counts.map((count) => [count, 1, count] as const)
  const slow = [per(10, 3_600_000, 10)]
  const shares = (wants: readonly Demand[], bandwidths = slow, nowMs = 10_000) => {
    const f = new QuotaFixture()
    f.do(set('q', specOf(bandwidths)))
    f.nowMs = nowMs
    const { drawn } = f.allocate(...wants.map((demand, at) => f.makeDraw('n1', { q: [demand] }, [], at + 1)))
    return drawn.map(({ outcomes }) => outcomes[0]!.granted)
  }
  t.same(shares(whole(6, 6, 6), slow, 10_000), [0, 6, 0], 'a third of ten would satisfy no demand')
  t.same(shares(whole(6, 6, 6), slow, 10_001), [0, 0, 6], 'the first demand served rotates over time')
  t.same(shares(whole(6, 3, 6, 1)), [6, 3, 0, 1], 'demands met by their fair share keep it')
  t.same(shares([[9, 1, 1], ...whole(9)]), [5, 0], 'only the first demand can use a partial grant')
  const half = new QuotaFixture()
  half.do(set('q', specOf([per(10, 3_600_000, 10)])))
  half.draw('n1', { q: 7 })
  half.draw('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 7, returned: 0 }])
  t.match(
    half.draw('n1', { q: whole(6, 5) }),
    [{ granted: 0, retryAfterMs: 723_619 }],
    'three are left, and the rest will not refill soon',
  )
  const fast = [per(20, 1_000, 20)]
  t.same(shares(whole(20, 20), fast), [20, 0])
  const busy = new QuotaFixture()
  busy.do(set('top', specOf([per(1_000, 1_000, 40)])))
  busy.do(set('q', specOf([per(20, 1_000, 30)], { parent: 'top' })))
  busy.draw('n1', { q: 20 })
  t.same(busy.granted('n2', { q: whole(18) }), [0], 'the demand plus the outstanding tokens exceeds the burst')
  busy.draw('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 20, returned: 0 }])
  t.same(busy.granted('n2', { q: whole(18) }), [10], 'a partial grant, because the rest refills soon')
  t.same(busy.granted('n1', { q: whole(25) }), [0])
  busy.nowMs += 403
  t.same(busy.granted('n2', { q: whole(8) }), [8], 'the rest is granted later')
  const tight = specOf([per(1_000, 1_000, 30)], { parent: 'top', guaranteedPercent: 25, borrow: false })
  busy.do(set('top2', specOf([per(1, 3_600_000, 40)])))
  busy.do(set('r', { ...tight, parent: 'top2' }))
  t.same(
    busy.granted('n1', { r: whole(12), top2: whole(35) }),
    [0, 35],
    'a quota that may not borrow gets at most its guarantee',
  )
})

t.test('reserved tokens are withheld in their quota and its ancestors', async (t) => {
  const f = new QuotaFixture()
  const spec = specOf([per(1, 60_000, 100)])
  f.do(set('p', spec))
  f.do(set('a', { ...spec, parent: 'p' }))
  f.do(set('b', { ...spec, parent: 'p' }))
  f.do(set('keyed', { ...spec, perKey: true }))
  const granted = (quota: string, tokens: number, ...kept: [string, number][]) => {
    const reserved = kept.map(([name, count]) => ({ quota: name, tokens: count }))
    const { drawn } = f.allocateReserving(reserved, f.makeDraw('n1', { [quota]: tokens }))
    return drawn[0]!.outcomes.map((one) => [one.granted, one.available])[0]
  }
  t.same(granted('a', 50, ['b', 70], ['gone', 9], ['keyed', 9]), [30, 0])
  t.same(granted('a', 10, ['b', 40]), [10, 20], 'a small draw is unaffected')
  t.same(granted('b', 90), [60, 0], 'the withheld tokens are available later')
  t.equal(granted('b', 1, ['b', 500])![0], 0)
})

t.test('credit is set aside for a queued take until it can be met in full', async (t) => {
  const outcomes = (initial: number, priority: Partial<Priority>, wants: Record<string, readonly Demand[]>) => {
    const f = new QuotaFixture({}, ['n1', 'n2'], PRIORITY_FORMAT)
    f.do(set('p', specOf([per(100, 1_000, 100)], { initial })))
    f.do(set('q', specOf([per(100, 1_000, 100)], { parent: 'p' })))
    f.do(set('keyed', specOf([per(100, 1_000, 100)], { perKey: true })))
    const draws = Object.entries(wants).map(([member, demands]) => f.makeDraw(member, { q: demands }))
    const priorities = [{ member: 'n1', quota: 'q', cost: 50, credit: 30, ...priority }]
    const { drawn } = f.at(f.nowMs, { op: INTERNAL_OP.allocate, draws, reserved: [], priorities })
    return drawn.map(({ outcomes: [one] }) => [one!.granted, one!.retryAfterMs, one!.contended ?? false])
  }
  const large: Demand[] = [[50, 1, 50]]
  const greedy: Demand[] = [[100, 1, 1]]
  t.match(outcomes(40, {}, { n2: greedy }), [{ 0: 10, 2: true }], 'even while its member is not drawing')
  t.match(outcomes(20, {}, { n2: greedy }), [{ 0: 0 }], 'all available tokens, if they are fewer than the credit')
  t.same(outcomes(40, {}, { n1: large }), [[0, 100, true]], 'no partial grant; the retry delay covers the whole cost')
  t.match(
    outcomes(70, {}, { n1: large, n2: greedy }),
    [
      [50, 0, false],
      [20, 800, false],
    ],
    'it competes for the rest',
  )
  t.match(
    outcomes(50, { credit: 50 }, { n1: large, n2: greedy }),
    [
      [50, 0, false],
      [0, 10, false],
    ],
    'with full credit it goes first',
  )
  for (const quota of ['gone', 'keyed']) t.match(outcomes(40, { quota }, { n2: greedy }), [{ 0: 40, 2: false }])
})
