/** Prefetch demands are trimmed to the tokens that remain after all waiting requests. */
import { checkQuotaSpec, type Demand, type Draw, IN_ADVANCE, incarnation, type QuotaView } from '@leasehold/protocol'
import { PrefetchLimiter } from '#server/replica/draws/prefetch-limiter.js'
import t from '#tap'

function createFixture(available: Readonly<Record<string, number>>) {
  const view = (name: string): QuotaView | null => {
    const parent = name === 'top' ? null : 'top'
    const spec = checkQuotaSpec({ bandwidths: [{ tokens: 10, perMs: 1_000 }], parent })
    return available[name] === undefined ? null : { name, version: 1, spec, available: available[name], outstanding: 0 }
  }
  const limiter = new PrefetchLimiter(view)
  const draw = (member: string, seq: number, quota: string, ...demands: Demand[]): Draw => ({
    member,
    incarnation: incarnation(1),
    seq,
    reports: [],
    wants: [{ quota, demands }],
  })
  /** The tokens of all demands, in order. */
  const propose = (...draws: Draw[]) =>
    limiter.trim(draws).flatMap(({ wants }) => wants.flatMap(({ demands }) => demands.map(([tokens]) => tokens)))
  return { limiter, draw, propose }
}

t.test('waiting requests on any member come first, and prefetches get the rest', async (t) => {
  const { draw, propose } = createFixture({ top: 10, a: 10 })
  t.same(propose(draw('n1', 1, 'a', [6, 1, IN_ADVANCE]), draw('n2', 1, 'a', [5, 1, 5], [4, 1, 1])), [1, 5, 4])
})

t.test('sibling quotas share the tokens of their parent, and a deleted quota is not trimmed', async (t) => {
  const { draw, propose } = createFixture({ top: 10, a: 8, b: 8 })
  t.same(propose(draw('n1', 1, 'a', [8, 1, IN_ADVANCE]), draw('n2', 1, 'b', [7, 1, 7])), [3, 7])
  t.same(propose(draw('n1', 2, 'gone', [8, 1, IN_ADVANCE])), [8])
})

t.test('tokens of draws that are proposed but not yet applied count as spent', async (t) => {
  const { limiter, draw, propose } = createFixture({ top: 10, a: 10 })
  t.same(propose(draw('n1', 1, 'a', [7, 1, 7])), [7])
  t.same(propose(draw('n2', 1, 'a', [5, 1, IN_ADVANCE])), [3])
  t.same(propose(draw('n1', 1, 'a', [7, 1, 7]), draw('n2', 1, 'a', [5, 1, IN_ADVANCE])), [7, 3], 'sent again')
  limiter.onApplied({ member: 'n1', seq: 1 })
  t.same(propose(draw('n2', 2, 'a', [15, 1, IN_ADVANCE])), [10])
  limiter.clear()
  t.same(propose(draw('n1', 3, 'a', [15, 1, IN_ADVANCE])), [10])
})
