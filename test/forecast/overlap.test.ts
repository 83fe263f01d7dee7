/** The formulas of overlap and loss, held to counting every case there is, and to the deal itself. */
import assert from 'node:assert/strict'
import { type Card, Deck, WORKER, zonesOf } from '@leasehold/protocol'
import { Census, expectedLoss, expectedOverlap, madeUpTenants } from '@leasehold/server/forecast'
import t from 'tap'
import fc from '../support/fast-check.js'

const fleet = (sizes: readonly number[]): Card[] =>
  sizes.flatMap((size, zone) =>
    Array.from({ length: size }, (_, i) => ({ id: `w${zone}-${i}`, zone: `z${zone}`, weight: 1, state: WORKER.up })),
  )
const near = (one: number, other: number) => Math.abs(one - other) < 1e-9
const sum = (shares: readonly number[]) => shares.reduce((all, share) => all + share, 0)

t.test('one zone: the hypergeometric distribution, as tables of it have it', async (t) => {
  const shares = expectedOverlap([100], 4)
  t.ok(near(shares[4]!, 1 / 3_921_225), 'one set in 100 over 4')
  t.ok(near(shares[0]!, (96 * 95 * 94 * 93) / (100 * 99 * 98 * 97)))
  t.ok(near(expectedLoss([10], [5], 1)[1]!, 0.5))
  t.same(expectedOverlap([], 4), [1], 'without workers nothing is shared')
  t.same(expectedOverlap([2, 1], 4), [0, 0, 0, 1], 'with fewer workers than that everything is')
})

t.test('some zones have a turn in the last round, and others not: every choice counts alike', async (t) => {
  // One worker of one of three zones with one each: two tenants have the same one in three.
  t.ok(near(expectedOverlap([1, 1, 1], 1)[1]!, 1 / 3))
  // A lost zone of three, and two workers a tenant: two of three tenants had one there.
  t.ok(near(expectedLoss([5, 5, 5], [5, 0, 0], 2)[1]!, 2 / 3))
})

const aFleet = fc.array(fc.integer({ min: 0, max: 12 }), { minLength: 1, maxLength: 6 })
t.test('shares add up to one, and their mean is what it must be', async (t) => {
  t.doesNotThrow(() =>
    fc.assert(
      fc.property(aFleet, fc.integer({ min: 1, max: 10 }), fc.nat(), (sizes, size, pick) => {
        const lost = sizes.map((count) => pick % (count + 1))
        for (const shares of [expectedOverlap(sizes, size), expectedLoss(sizes, lost, size)])
          assert.ok(near(sum(shares), 1))
        const equal = sizes.map(() => 12)
        const mean = sum(expectedOverlap(equal, size).map((share, shared) => share * shared))
        assert.ok(near(mean, size ** 2 / (12 * sizes.length)), 'every worker is as likely as any other')
      }),
    ),
  )
})

t.test('the deal keeps to both formulas, over zones that are not equal', async (t) => {
  const [sizes, size, tenants] = [[9, 6, 2], 4, 4_000]
  const cards = fleet(sizes)
  const isLost = (card: number) => card % 5 === 0
  const census = new Census(cards.length, size, isLost)
  const deck = new Deck(cards, size, 0)
  for (const tenant of madeUpTenants(tenants)) census.add(deck.shardOf(tenant).members)
  const lost = zonesOf(cards).map((zone) => [...zone.cards].filter(isLost).length)
  const judge = (seen: readonly number[], shares: readonly number[], what: string) => {
    for (const [count, many] of seen.entries()) {
      const share = shares[count] ?? 0
      t.ok(Math.abs(many / sum(seen) - share) < 0.025, `${what} ${count}: ${many} of ${sum(seen)}, expected ${share}`)
    }
  }
  judge(census.shared, expectedOverlap(sizes, size), 'shared')
  judge(census.lost, expectedLoss(sizes, lost, size), 'lost')
  t.equal(sum([...census.loads]), size * tenants)
})
