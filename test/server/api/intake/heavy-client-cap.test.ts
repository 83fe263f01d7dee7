/** The cap on a heavy client's in-flight writes follows the delay that other clients see. */

import { HeavyClientCap } from '#server/api/intake/limiter/heavy-client-cap.js'
import { LIMITER } from '#server/api/intake/limits.js'
import t from '#tap'

function after(
  cap: HeavyClientCap,
  windows: number,
  fastestMs: number,
  meanMs: number,
  queued = false,
): HeavyClientCap {
  for (let i = 0; i < windows; i++) cap.update(fastestMs, meanMs, 1_000, queued)
  return cap
}

t.test(
  'the cap tightens within a second if writes are delayed, and lifts within seconds if they are not',
  async (t) => {
    const cap = after(new HeavyClientCap(), 10, 1, 40)
    t.same([cap.limit, cap.isTight], [LIMITER.heavyCapMin, true])
    after(cap, 40, 1, 3)
    t.same([cap.limit, cap.isTight], [LIMITER.inFlightMax, false])
  },
)

t.test('a queue keeps the cap tight, but a slow disk does not', async (t) => {
  t.equal(after(new HeavyClientCap(), 50, 60, 90).limit, LIMITER.inFlightMax)
  t.equal(after(new HeavyClientCap(), 50, 60, 90, true).limit, LIMITER.heavyCapMin)
})
