/** Per-key quotas under overload and when idle. */
import { ERRORS, OK } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from 'tap'
import { FakeCluster } from './fixture.js'

t.test('takes beyond the waiting limit get OVERLOADED, and all others are served', async (t) => {
  const cluster = new FakeCluster()
  cluster.set('q')
  let answered = 0
  const codes = new Map<number, number>()
  const takes = QUOTA_LIMITS.waitingMax + 500
  for (let n = 0; n < takes; n++) {
    cluster.take(1, [['q', `k${n}`, 40]], {
      done: ({ code }) => {
        answered++
        codes.set(code, (codes.get(code) ?? 0) + 1)
      },
    })
  }
  t.equal(codes.get(ERRORS.OVERLOADED.wire), 500)
  cluster.clock.advance(2_000)
  t.equal(answered, takes)
  t.equal(codes.get(OK), QUOTA_LIMITS.waitingMax)
})

t.test('no timers run while per-key quotas are idle, or after close', async (t) => {
  const cluster = new FakeCluster()
  t.equal(cluster.clock.timers, 0)
  cluster.set('q')
  t.ok(cluster.admits(1, 'k', 60))
  t.ok(cluster.clock.timers > 0)
  cluster.clock.advance(QUOTA_LIMITS.syncIdleMs + 20_000)
  t.equal(cluster.clock.timers, 0)
  t.ok(cluster.admits(1, 'k', 60))
  for (const service of cluster.services) await service.close(cluster.nowMs)
  // The leader's final replication messages are still in flight.
  cluster.clock.advance(cluster.delayMs)
  t.equal(cluster.clock.timers, 0)
})
