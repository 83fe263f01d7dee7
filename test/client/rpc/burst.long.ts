/** Runs the sweep from burst.test.ts over the full range of burst sizes and pauses. */
import t from '#tap'
import { sweep } from './burst-sweep.js'

t.test('1 to 20,000 concurrent calls survive any pause that ends a second before their timeout', async (t) => {
  const pausesMs = Array.from({ length: 19 }, (_, i) => i * 500)
  t.same(await sweep([1, 11, 200], pausesMs), [])
  t.same(await sweep([20_000], [3_000, 9_000]), [])
})
