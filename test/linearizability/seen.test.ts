import t from 'tap'
import fc from '../support/fast-check.js'
import { Seen } from './seen.js'

const used = (...counts: number[]) => Uint32Array.from(counts)

t.test('a configuration covers those that used more unknown operations, but not the reverse', async (t) => {
  const seen = new Seen()
  t.ok(seen.add('p', used(1, 1)))
  t.notOk(seen.add('p', used(1, 1)))
  t.notOk(seen.add('p', used(2, 1)))
  t.ok(seen.add('p', used(0, 2)), 'incomparable counts')
  t.ok(seen.add('q', used(1, 1)), 'another key')
  t.ok(seen.add('p', used(0, 0)), 'lower than all stored counts')
  t.equal(seen.size, 2, 'only minimal counts are kept')
})

t.test('agrees with a cache that keeps every configuration', async () => {
  const counts = fc.array(fc.nat(3), { minLength: 3, maxLength: 3 })
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.constantFrom('p', 'q'), counts), { maxLength: 40 }), (all) => {
      const seen = new Seen()
      const before: [string, number[]][] = []
      for (const [place, one] of all) {
        const expected = !before.some(([other, less]) => other === place && less.every((n, i) => n <= one[i]!))
        if (seen.add(place, used(...one)) !== expected) throw new Error(`${place} ${one}`)
        before.push([place, one])
      }
    }),
  )
})
