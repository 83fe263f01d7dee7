import t from '#tap'
import { GROUP, imbalance, imbalanceAt } from './balance.js'
import { journal, TTL_MS, valid } from './example-journals.js'

t.test('every partition needs one owner, and shares may differ by one', async (t) => {
  t.equal(imbalance(3, [[2, 0], [1]]), null)
  t.equal(imbalance(1, [[], [0], []]), null)
  t.equal(imbalance(3, [[0], [1]]), 'of 3 partitions, [0, 1] are owned')
  t.equal(imbalance(2, [[0], [0]]), 'of 2 partitions, [0, 0] are owned')
  t.equal(imbalance(2, [[0, 1], []]), 'the shares are 2, 0')
})

t.test('only valid rounds count, and a process with another count needs no share', async (t) => {
  const rounds = [0, 1].map((slot) => valid(slot + 1, 0, { name: GROUP, slot, slots: 2 }))
  const owner = { ...journal('a', rounds), partitions: 2 }
  t.equal(imbalanceAt([owner, { ...journal('b'), partitions: 3 }], 1), null)
  t.equal(imbalanceAt([owner, { ...journal('b'), partitions: 2 }], 1), 'the shares are 2, 0')
  t.equal(imbalanceAt([owner], TTL_MS), 'no partition is owned')
})
