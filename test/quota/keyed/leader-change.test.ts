/** A key's usage carries over to the next leader, whichever member that is. */
import { OK } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from 'tap'
import { KeyWorld, type Outcome, PER_KEY } from './fixture.js'

t.test('the next leader continues from the replicated buckets', async (t) => {
  const world = new KeyWorld()
  world.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  world.set('fast')
  t.ok(world.admits(1, 'customer', 9))
  world.clock.advance(QUOTA_LIMITS.exchangeMs)
  for (const leader of [1, 2, 0]) {
    world.lead(null)
    world.clock.advance(300)
    world.lead(leader)
    t.notOk(world.admits(2, 'customer', 2), 'it has one left')
    world.clock.advance(QUOTA_LIMITS.exchangeMs)
  }
  t.ok(world.admits(0, 'customer', 1))
  world.restart(1)
  world.clock.advance(2 * QUOTA_LIMITS.exchangeMs)
  world.lead(1)
  t.notOk(world.admits(1, 'customer', 1), 'the restarted member got a full sync')
  t.ok(world.admits(1, 'other', 10))
})

t.test('a follower that restarts or misses a message gets a full sync', async (t) => {
  const world = new KeyWorld()
  world.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  t.ok(world.admits(0, 'early', 10))
  world.clock.advance(5 * QUOTA_LIMITS.exchangeMs)
  world.restart(1)
  t.ok(world.admits(0, 'late', 10))
  world.clock.advance(3 * QUOTA_LIMITS.exchangeMs)
  world.lead(1)
  for (const key of ['early', 'late']) t.notOk(world.admits(2, key), key)

  world.clock.advance(5 * QUOTA_LIMITS.exchangeMs)
  t.ok(world.admits(1, 'missed', 10))
  world.delayMs = 100
  const wordsUnderWay = world.told.length
  while (world.told.length === wordsUnderWay) world.clock.advance(1)
  world.replicas[2]!.apart = true
  world.clock.advance(200)
  world.replicas[2]!.apart = false
  world.delayMs = 1
  world.clock.advance(4 * QUOTA_LIMITS.exchangeMs)
  world.lead(2)
  for (const key of ['early', 'late', 'missed']) t.notOk(world.admits(0, key), key)
})

t.test('usage replicated under the old limit counts under the new one at the next leader', async (t) => {
  const world = new KeyWorld()
  const aDay = (tokens: number) => world.set('q', { ...PER_KEY, bandwidths: [{ tokens, perMs: 86_400_000 }] })
  aDay(8)
  t.ok(world.admits(0, 'customer', 8))
  world.clock.advance(2 * QUOTA_LIMITS.exchangeMs)
  aDay(10)
  world.lead(1)
  t.notOk(world.admits(2, 'customer', 3))
  t.ok(world.admits(2, 'customer', 2))
})

t.test('new usage is replicated within a second, even during a long full sync', async (t) => {
  const world = new KeyWorld()
  world.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  for (let n = 0; n < 1.5 * QUOTA_LIMITS.keyRowsPerTurn; n++) world.admits(0, `early-${n}`, 1)
  world.clock.advance(4 * QUOTA_LIMITS.exchangeMs)
  world.lead(1)
  const late = Array.from({ length: 30 }, (_, n) => `late-${n}`)
  for (const key of late) t.ok(world.admits(1, key, 10))
  world.clock.advance(QUOTA_LIMITS.exchangeMs)
  world.lead(2)
  t.same(
    late.filter((key) => world.admits(2, key, 1)),
    [],
  )
  world.lead(1)
  world.clock.advance(4 * QUOTA_LIMITS.exchangeMs)
  world.lead(2)
  t.notOk(world.admits(2, 'early-1', 10), 'the full sync completes too')
})

t.test('a slow leader never charges a key twice, even if the limit changes meanwhile', async (t) => {
  const aDay = (tokens: number) => ({ ...PER_KEY, bandwidths: [{ tokens, perMs: 86_400_000, burst: tokens }] })
  for (const wayMs of [100, 130, 200])
    for (const changedMs of [50, 170, 330])
      for (const next of [0, 2]) {
        const world = new KeyWorld()
        world.set('q', aDay(8))
        let given = 0
        const ask = (ms: number) => {
          const done = ({ code }: Outcome) => {
            if (code === OK) given++
          }
          world.take(1, [['q', 'customer']], { done })
          world.clock.advance(ms)
        }
        for (let n = 0; n < 4; n++) ask(1_000)
        world.delayMs = wayMs
        ask(changedMs)
        world.set('q', aDay(10))
        world.clock.advance(3_000)
        world.delayMs = 1
        world.lead(next)
        for (let n = 0; n < 9; n++) ask(1_000)
        t.equal(given, 10, `${wayMs} ms each way, changed after ${changedMs} ms, then n${next} leads`)
      }
})

t.test('a follower that missed a message requests a full sync, and can then take over on its own', async (t) => {
  const world = new KeyWorld()
  world.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 86_400_000 }] })
  for (const apart of [false, true, false]) {
    world.replicas[1]!.apart = apart
    world.admits(0, apart ? 'missed' : 'received', 5)
    world.clock.advance(3.5 * QUOTA_LIMITS.exchangeMs)
  }
  world.replicas[1]!.apart = true
  world.lead(1)
  t.notOk(world.admits(1, 'missed', 6))
})
