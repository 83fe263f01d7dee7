/** What a greedy principal may have on its way follows what the others feel. */
import t from 'tap'
import { HeavyClientCap } from '#server/intake/limiter/heavy-client-cap.js'
import { LIMITER } from '#server/intake/limits.js'

function after(
  leash: HeavyClientCap,
  windows: number,
  quickestMs: number,
  meanMs: number,
  queued = false,
): HeavyClientCap {
  for (let i = 0; i < windows; i++) leash.follow(quickestMs, meanMs, 1_000, queued)
  return leash
}

t.test('it is short within a second where changes wait, and let out within seconds where they do not', async (t) => {
  const leash = after(new HeavyClientCap(), 10, 1, 40)
  t.same([leash.length, leash.short], [LIMITER.leashMin, true])
  after(leash, 40, 1, 3)
  t.same([leash.length, leash.short], [LIMITER.inFlightMax, false])
})

t.test('a slow disk does not keep it short; a queue does', async (t) => {
  t.equal(after(new HeavyClientCap(), 50, 60, 90).length, LIMITER.inFlightMax)
  t.equal(after(new HeavyClientCap(), 50, 60, 90, true).length, LIMITER.leashMin)
})
