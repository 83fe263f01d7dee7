/** Per-key quotas under overload and when idle. */
import { ERRORS, LIMITS, OK, TAKE } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from '#tap'
import { PER_KEY, QuotaCluster } from './fixture.js'

t.test('takes beyond the waiting limit get OVERLOADED, and all others are served', async (t) => {
  const cluster = new QuotaCluster()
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

t.test('a full batch with long keys and plan names is split into messages that can be sent', async (t) => {
  const plan = 'p'.repeat(LIMITS.nameBytesMax)
  for (const [mode, keyBytes, planName] of [
    [TAKE.peek, LIMITS.quotaKeyBytesMax, undefined],
    [TAKE.all, 4, plan],
  ] as const) {
    const cluster = new QuotaCluster()
    cluster.set('q', { ...PER_KEY, plans: { [plan]: { bandwidths: PER_KEY.bandwidths } } })
    const calls = Array.from({ length: QUOTA_LIMITS.keyBatchMax }, (_, n) =>
      cluster.take(1, [['q', String(n).padStart(keyBytes, 'k'), 1, planName]], { mode }),
    )
    cluster.clock.advance(2_000)
    t.same(new Set(calls.map(({ outcome }) => outcome?.code)), new Set([OK]))
    t.ok(cluster.admits(1, 'other'), 'the follower still serves other keys')
  }
})

t.test('a take of several keys does not overfill a batch', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  const calls = [cluster.take(1, [['q', 'odd']])]
  for (let n = 0; n < QUOTA_LIMITS.keyBatchMax / 2; n++) {
    const items = ['a', 'b'].map((prefix) => ['q', `${prefix}${n}`] as const)
    calls.push(cluster.take(1, items))
  }
  cluster.clock.advance(2_000)
  t.same(new Set(calls.map(({ outcome }) => outcome?.code)), new Set([OK]))
})

t.test('no timers run while per-key quotas are idle, or after close', async (t) => {
  const cluster = new QuotaCluster()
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
