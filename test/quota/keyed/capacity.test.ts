/** Per-key quotas under overload and when idle. */
import { ERRORS, OK } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from 'tap'
import { KeyWorld } from './fixture.js'

t.test('takes beyond the waiting limit get OVERLOADED, and all others are served', async (t) => {
  const world = new KeyWorld()
  world.set('q')
  let answered = 0
  const codes = new Map<number, number>()
  const asks = QUOTA_LIMITS.waitingMax + 500
  for (let n = 0; n < asks; n++) {
    world.take(1, [['q', `k${n}`, 40]], {
      done: ({ code }) => {
        answered++
        codes.set(code, (codes.get(code) ?? 0) + 1)
      },
    })
  }
  t.equal(codes.get(ERRORS.OVERLOADED.wire), 500)
  world.clock.advance(2_000)
  t.equal(answered, asks)
  t.equal(codes.get(OK), QUOTA_LIMITS.waitingMax)
})

t.test('no timers run while per-key quotas are idle, or after close', async (t) => {
  const world = new KeyWorld()
  t.equal(world.clock.timers, 0)
  world.set('q')
  t.ok(world.admits(1, 'k', 60))
  t.ok(world.clock.timers > 0)
  world.clock.advance(QUOTA_LIMITS.exchangeIdleMs + 20_000)
  t.equal(world.clock.timers, 0)
  t.ok(world.admits(1, 'k', 60))
  for (const desk of world.desks) await desk.close(world.nowMs)
  // The leader's final replication messages are still in flight.
  world.clock.advance(world.delayMs)
  t.equal(world.clock.timers, 0)
})
