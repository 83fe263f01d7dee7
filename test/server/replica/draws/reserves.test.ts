/** The leader reserves for each absent member its share of the refill since its last draw, up to what it requested. */
import { checkQuotaSpec, type Draw, incarnation, LIMITS, type QuotaView } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import { AbsentMemberReserve } from '#server/replica/draws/absent-member-reserve.js'
import t from '#tap'

const PER_S = 1_000

function createFixture() {
  const views = new Map<string, QuotaView>()
  const reserves = new AbsentMemberReserve((name) => views.get(name) ?? null)
  let nowMs = 1_000
  return {
    reserves,
    set: (name: string, spec: object = {}) => {
      const whole = checkQuotaSpec({ bandwidths: [{ tokens: PER_S, perMs: 1_000 }], ...spec })
      views.set(name, { name, version: 1, spec: whole, available: 0, outstanding: 0 })
    },
    wait: (ms: number) => {
      nowMs += ms
    },
    /** Makes each of these members draw now. Returns the reserved tokens by quota. */
    reserve: (wants: Readonly<Record<string, Readonly<Record<string, number | readonly [number, number]>>>>) => {
      const draws = Object.entries(wants).map(
        ([member, quotas]): Draw => ({
          member,
          incarnation: incarnation(1),
          seq: 1,
          reports: [],
          wants: Object.entries(quotas).map(([quota, want]) => {
            const [tokens, least] = typeof want === 'number' ? [want, 1] : want
            return { quota, demands: tokens === 0 ? [] : [[tokens, 1, least]] }
          }),
        }),
      )
      return Object.fromEntries(reserves.reserve(draws, nowMs).map(({ quota, tokens }) => [quota, tokens]))
    },
  }
}

t.test('an absent member keeps its share of the refill, up to what it requested', async (t) => {
  const { set, wait, reserve, reserves } = createFixture()
  set('q')
  t.same(reserve({ n1: { q: 50 }, n2: { q: 200 } }), {}, 'no member is absent')
  wait(60)
  t.same(reserve({ n1: { q: 50 } }), { q: 30 }, 'half of the refill for 60 ms')
  wait(240)
  t.same(reserve({ n1: { q: 50 } }), { q: 150 })
  wait(200)
  t.same(reserve({ n3: { q: 0 } }), {}, 'no tokens are requested')
  t.same(reserve({ n3: { q: 1 } }), { q: 216 }, 'a third of the refill each, capped at 50 for n1')
  wait(REPLICA_LIMITS.drawRecentMs)
  t.same(reserve({ n1: { q: 50 } }), {}, 'inactive members are forgotten')
  wait(100)
  reserves.clear()
  t.same(reserve({ n2: { q: 50 } }), {}, 'a new term starts without reserves')
})

t.test('sibling quotas share by weight, however many members draw from each', async (t) => {
  const { set, wait, reserve } = createFixture()
  set('p')
  set('a', { parent: 'p', weight: 3 })
  set('b', { parent: 'p' })
  set('other')
  reserve({ n1: { a: 500, other: 500 }, n2: { a: 500, b: 500 } })
  wait(100)
  t.same(reserve({ n3: { b: 500 } }), { a: 75, b: 12 }, "each of b's two members has half of its share")
  t.same(reserve({ n3: { gone: 5 } }), {}, 'other quota trees are not affected')
})

t.test('guaranteed shares are reserved first, and the rest by weight', async (t) => {
  const { set, wait, reserve } = createFixture()
  set('p')
  set('a', { parent: 'p', weight: 3 })
  set('b', { parent: 'p', guaranteedPercent: 60 })
  set('b/all', { parent: 'b', guaranteedPercent: 100 })
  reserve({ n1: { a: 500, b: 500 } })
  wait(100)
  t.same(reserve({ n2: { p: 1 } }), { a: 24, b: 68 }, 'b has 60 of 100, and a fifth of the rest')
  reserve({ n1: { b: 500, 'b/all': 500 } })
  wait(100)
  t.same(reserve({ n2: { a: 1 } }), { b: 50, 'b/all': 50 }, 'never more than the refill')
})

t.test('nothing is reserved below the minimum grant, or for a quota that refills slowly', async (t) => {
  const { set, wait, reserve } = createFixture()
  set('q')
  set('slow', { bandwidths: [{ tokens: 10, perMs: 3_600_000 }] })
  reserve({ n1: { q: [80, 80], slow: 1 } })
  wait(100)
  t.same(reserve({ n2: { q: 1, slow: 10 } }), {}, 'n1 needs 80, and its share is 50')
  wait(100)
  t.same(reserve({ n2: { q: 1 } }), { q: 80 })
})

t.test('the reserves in one allocation are bounded', async (t) => {
  const { set, wait, reserve } = createFixture()
  set('p')
  const names = Array.from({ length: REPLICA_LIMITS.reservedMax + 10 }, (_, n) => `q${n}`)
  for (const name of names) set(name, { parent: 'p' })
  reserve({ n1: Object.fromEntries(names.map((name) => [name, 5])) })
  wait(900)
  t.equal(Object.keys(reserve({ n2: { p: 1 } })).length, REPLICA_LIMITS.reservedMax)
  t.ok(REPLICA_LIMITS.reservedMax < LIMITS.drawRowsMax)
})
