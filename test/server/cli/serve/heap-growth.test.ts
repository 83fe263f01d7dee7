/** How much the heap may grow between major collections. */

import { growthPercent } from '#server/cli/process/heap-growth.js'
import t from '#tap'

t.test('a small heap may grow by 96 MiB, to three times its size at most, and a large one by 60%', async (t) => {
  t.same(
    [20, 96, 160, 500].map((mib) => growthPercent(mib * 1_048_576)),
    [200, 100, 60, 60],
  )
})
