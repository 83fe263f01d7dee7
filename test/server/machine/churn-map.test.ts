/** ChurnMap behaves like a Map despite its periodic copies. */
import assert from 'node:assert/strict'
import { ChurnMap } from '#server/machine/collections/churn-map.js'
import t from '#tap'

/** Inserts and deletes `count` entries next to `staying` permanent ones. Returns how often the map was copied. */
function churn(staying: number, count: number): number {
  const [ours, model] = [new ChurnMap<number, number>(), new Map<number, number>()]
  const seen = new Set([ours.current])
  for (let key = 0; key < staying + count; key++) {
    for (const map of [ours, model]) {
      map.set(key, -key)
      if (key >= staying + 3) map.delete(key - 3)
    }
    seen.add(ours.current)
  }
  assert.deepEqual([...ours.current], [...model])
  return seen.size - 1
}

t.test('entries and their order are kept; a small map is copied rarely and a large one never', async (t) => {
  t.equal(churn(97, 10_000), Math.floor(10_000 / (64 + 8 * 100)))
  t.equal(churn(5_000, 100_000), 0)
})
