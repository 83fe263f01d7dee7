/** A key's usage carries over to the next leader, whichever member that is. */
import { OK } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from '#tap'
import { type Outcome, PER_KEY, QuotaCluster } from './fixture.js'

t.test('the next leader continues from the replicated buckets', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  cluster.set('fast')
  t.ok(cluster.admits(1, 'customer', 9))
  cluster.clock.advance(QUOTA_LIMITS.syncMs)
  for (const leader of [1, 2, 0]) {
    cluster.elect(null)
    cluster.clock.advance(300)
    cluster.elect(leader)
    t.notOk(cluster.admits(2, 'customer', 2), 'it has one left')
    cluster.clock.advance(QUOTA_LIMITS.syncMs)
  }
  t.ok(cluster.admits(0, 'customer', 1))
  cluster.restart(1)
  cluster.clock.advance(2 * QUOTA_LIMITS.syncMs)
  cluster.elect(1)
  t.notOk(cluster.admits(1, 'customer', 1), 'the restarted member got a full sync')
  t.ok(cluster.admits(1, 'other', 10))
})

t.test('a follower that restarts or misses a message gets a full sync', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  t.ok(cluster.admits(0, 'early', 10))
  cluster.clock.advance(5 * QUOTA_LIMITS.syncMs)
  cluster.restart(1)
  t.ok(cluster.admits(0, 'late', 10))
  cluster.clock.advance(3 * QUOTA_LIMITS.syncMs)
  cluster.elect(1)
  for (const key of ['early', 'late']) t.notOk(cluster.admits(2, key), key)

  cluster.clock.advance(5 * QUOTA_LIMITS.syncMs)
  t.ok(cluster.admits(1, 'missed', 10))
  cluster.delayMs = 100
  const sentBefore = cluster.sent.length
  while (cluster.sent.length === sentBefore) cluster.clock.advance(1)
  cluster.replicas[2]!.partitioned = true
  cluster.clock.advance(200)
  cluster.replicas[2]!.partitioned = false
  cluster.delayMs = 1
  cluster.clock.advance(4 * QUOTA_LIMITS.syncMs)
  cluster.elect(2)
  for (const key of ['early', 'late', 'missed']) t.notOk(cluster.admits(0, key), key)
})

t.test('usage replicated under the old limit counts under the new one at the next leader', async (t) => {
  const cluster = new QuotaCluster()
  const aDay = (tokens: number) => cluster.set('q', { ...PER_KEY, bandwidths: [{ tokens, perMs: 86_400_000 }] })
  aDay(8)
  t.ok(cluster.admits(0, 'customer', 8))
  cluster.clock.advance(2 * QUOTA_LIMITS.syncMs)
  aDay(10)
  cluster.elect(1)
  t.notOk(cluster.admits(2, 'customer', 3))
  t.ok(cluster.admits(2, 'customer', 2))
})

t.test('new usage is replicated within a second, even during a long full sync', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  const count = 1.5 * QUOTA_LIMITS.keyRowsPerTick
  for (let n = 0; n < count; n++) cluster.admits(0, `early-${n}`, 1)
  cluster.clock.advance(4 * QUOTA_LIMITS.syncMs)
  cluster.elect(1)
  const late = Array.from({ length: 30 }, (_, n) => `late-${n}`)
  for (const key of late) t.ok(cluster.admits(1, key, 10))
  cluster.clock.advance(QUOTA_LIMITS.syncMs)
  cluster.elect(2)
  const admitted = late.filter((key) => cluster.admits(2, key, 1))
  t.same(admitted, [])
  cluster.elect(1)
  cluster.clock.advance(4 * QUOTA_LIMITS.syncMs)
  cluster.elect(2)
  t.notOk(cluster.admits(2, 'early-1', 10), 'the full sync completes too')
})

t.test('a slow leader never charges a key twice, even if the limit changes meanwhile', async (t) => {
  const aDay = (tokens: number) => ({ ...PER_KEY, bandwidths: [{ tokens, perMs: 86_400_000, burst: tokens }] })
  for (const latencyMs of [100, 130, 200])
    for (const changedMs of [50, 170, 330])
      for (const next of [0, 2]) {
        const cluster = new QuotaCluster()
        cluster.set('q', aDay(8))
        let given = 0
        const take = (ms: number) => {
          const done = ({ code }: Outcome) => {
            if (code === OK) given++
          }
          cluster.take(1, [['q', 'customer']], { done })
          cluster.clock.advance(ms)
        }
        for (let n = 0; n < 4; n++) take(1_000)
        cluster.delayMs = latencyMs
        take(changedMs)
        cluster.set('q', aDay(10))
        cluster.clock.advance(3_000)
        cluster.delayMs = 1
        cluster.elect(next)
        for (let n = 0; n < 9; n++) take(1_000)
        t.equal(given, 10, `${latencyMs} ms each way, changed after ${changedMs} ms, then n${next} leads`)
      }
})

t.test('a follower that missed a message requests a full sync, and can then take over on its own', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  for (const partitioned of [false, true, false]) {
    cluster.replicas[1]!.partitioned = partitioned
    cluster.admits(0, partitioned ? 'missed' : 'received', 5)
    cluster.clock.advance(3.5 * QUOTA_LIMITS.syncMs)
  }
  cluster.replicas[1]!.partitioned = true
  cluster.elect(1)
  t.notOk(cluster.admits(1, 'missed', 6))
})
