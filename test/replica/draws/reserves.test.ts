/** What a leader keeps for those who drew lately, while others draw: their share of what flowed in since, and no more than they want. */
import { checkQuotaSpec, type Draw, LIMITS, type QuotaView, run } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import t from 'tap'
import { Reserves } from '#server/replica/draws/absent-member-reserve.js'

const PER_S = 1_000

function world() {
  const views = new Map<string, QuotaView>()
  const reserves = new Reserves((name) => views.get(name) ?? null)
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
    /** Each of these draws now; what is kept beside, by quota. */
    beside: (wants: Readonly<Record<string, Readonly<Record<string, number | readonly [number, number]>>>>) => {
      const draws = Object.entries(wants).map(
        ([member, quotas]): Draw => ({
          member,
          run: run(1),
          seq: 1,
          reports: [],
          wants: Object.entries(quotas).map(([quota, want]) => {
            const [tokens, least] = typeof want === 'number' ? [want, 1] : want
            return { quota, claims: tokens === 0 ? [] : [[tokens, 1, least]] }
          }),
        }),
      )
      return Object.fromEntries(reserves.beside(draws, nowMs).map(({ quota, tokens }) => [quota, tokens]))
    },
  }
}

t.test('who is away keeps his share of what flows in, up to what he wants', async (t) => {
  const { set, wait, beside, reserves } = world()
  set('q')
  t.same(beside({ n1: { q: 50 }, n2: { q: 200 } }), {}, 'everybody is here')
  wait(60)
  t.same(beside({ n1: { q: 50 } }), { q: 30 }, 'one of two, for sixty milliseconds')
  wait(240)
  t.same(beside({ n1: { q: 50 } }), { q: 150 })
  wait(200)
  t.same(beside({ n3: { q: 0 } }), {}, 'nobody draws any')
  t.same(beside({ n3: { q: 1 } }), { q: 216 }, 'a third of the time since for each, and one wants no more than fifty')
  wait(REPLICA_LIMITS.drawLatelyMs)
  t.same(beside({ n1: { q: 50 } }), {}, 'he will not come any more')
  wait(100)
  reserves.clear()
  t.same(beside({ n2: { q: 50 } }), {}, 'another reign knows nothing of the one before')
})

t.test('tenants of one parent have shares by weight, however many members they draw at', async (t) => {
  const { set, wait, beside } = world()
  set('p')
  set('a', { parent: 'p', weight: 3 })
  set('b', { parent: 'p' })
  set('other')
  beside({ n1: { a: 500, other: 500 }, n2: { a: 500, b: 500 } })
  wait(100)
  t.same(beside({ n3: { b: 500 } }), { a: 75, b: 12 }, 'of b, half is for each of its members')
  t.same(beside({ n3: { gone: 5 } }), {}, 'nobody else has anything to do with that')
})

t.test('what is guaranteed is kept first, and the rest by weight', async (t) => {
  const { set, wait, beside } = world()
  set('p')
  set('a', { parent: 'p', weight: 3 })
  set('b', { parent: 'p', guaranteedPercent: 60 })
  set('b/all', { parent: 'b', guaranteedPercent: 100 })
  beside({ n1: { a: 500, b: 500 } })
  wait(100)
  t.same(beside({ n2: { p: 1 } }), { a: 24, b: 68 }, 'sixty of a hundred, and a fifth of the others')
  beside({ n1: { b: 500, 'b/all': 500 } })
  wait(100)
  t.same(beside({ n2: { a: 1 } }), { b: 50, 'b/all': 50 }, 'no more than flows in')
})

t.test('nothing is kept that would be of no use, nor of a quota that is slow', async (t) => {
  const { set, wait, beside } = world()
  set('q')
  set('slow', { bandwidths: [{ tokens: 10, perMs: 3_600_000 }] })
  beside({ n1: { q: [80, 80], slow: 1 } })
  wait(100)
  t.same(beside({ n2: { q: 1, slow: 10 } }), {}, 'he needs eighty, and has fifty')
  wait(100)
  t.same(beside({ n2: { q: 1 } }), { q: 80 })
})

t.test('what is named with one allocation is bounded', async (t) => {
  const { set, wait, beside } = world()
  set('p')
  const names = Array.from({ length: REPLICA_LIMITS.reservedMax + 10 }, (_, n) => `q${n}`)
  for (const name of names) set(name, { parent: 'p' })
  beside({ n1: Object.fromEntries(names.map((name) => [name, 5])) })
  wait(900)
  t.equal(Object.keys(beside({ n2: { p: 1 } })).length, REPLICA_LIMITS.reservedMax)
  t.ok(REPLICA_LIMITS.reservedMax < LIMITS.drawRowsMax)
})
