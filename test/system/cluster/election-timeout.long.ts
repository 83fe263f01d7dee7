/** `--election-timeout` on both engines, in virtual time, with a round trip of 80 ms between members. */
import { OK } from '@leasehold/protocol'
import { timeoutScaleOf } from '@leasehold/server/log'
import { scaledPeerLimits } from '@leasehold/server/peers'
import t, { type Test } from '#tap'
import { EngineCluster } from '../../server/log/external/support/cluster.js'
import { acquire } from '../../server/replica/support/commands.js'
import { raftEngine } from '../../support/memory-member.js'

const ROUND_TRIP_MS = 80

/** Starts one member per timeout. */
async function start(t: Test, engine: 'raft' | 'etcd', timeoutsMs: readonly number[]): Promise<EngineCluster> {
  const cluster = new EngineCluster()
  t.teardown(() => cluster.close())
  const { settings } = cluster.network
  settings.delayMs = { usual: ROUND_TRIP_MS / 2, most: 0.75 * ROUND_TRIP_MS }
  settings.silenceMsMax = scaledPeerLimits(timeoutScaleOf(Math.max(...timeoutsMs))).silenceMsMax
  for (const electionTimeoutMs of timeoutsMs) {
    if (engine === 'raft') cluster.engine = raftEngine(3, electionTimeoutMs)
    else cluster.setup = { electionTimeoutMs }
    cluster.add().launch()
  }
  await cluster.settled()
  await cluster.advance(3_000)
  return cluster
}

for (const engine of ['raft', 'etcd'] as const) {
  for (const timeoutsMs of [
    [150, 150, 150],
    [300, 300, 300],
    [1_000, 1_000, 1_000],
    [2_000, 2_000, 2_000],
    [150, 150, 2_000],
    [150, 2_000, 2_000],
  ]) {
    const [lowestMs, highestMs] = [Math.min(...timeoutsMs), Math.max(...timeoutsMs)]
    const name = `${engine}, ${timeoutsMs.join(', ')} ms`

    t.test(`${name}: every member serves, and a shorter pause of the leader causes no election`, async (t) => {
      const cluster = await start(t, engine, timeoutsMs)
      const { leader } = cluster
      const { term } = leader.log.status
      for (let round = 0; round < 4; round++) {
        // The last heartbeat may be 60 ms old, and the next one may take longer.
        leader.freeze(Math.max(0, lowestMs - 150))
        await cluster.advance(lowestMs + 500)
        for (const member of cluster.members) {
          const lease = `${round}/${member.name}`
          await member.acquire(lease)
          t.strictSame(await cluster.followers[0].held([lease]), [lease])
        }
      }
      t.strictSame([cluster.leader.name, cluster.leader.log.status.term], [leader.name, term])
    })

    t.test(`${name}: a hung leader is replaced in time, and no lease expires meanwhile`, async (t) => {
      const cluster = await start(t, engine, timeoutsMs)
      for (let round = 0; round < 3; round++) {
        const { leader, followers } = cluster
        const [follower] = followers
        const lease = `held/${round}`
        t.equal((await follower.call(acquire(lease, 'h', { ttlMs: 1_000 }))).code, OK)
        const startMs = cluster.time.nowMs
        leader.freeze(12_000)
        const written = follower.submit(acquire(`during/${round}`, 'h')).last
        const read = follower.replica.readBarrier().then(() => true, String)
        await cluster.waitFor('another member leads', () => followers.some(({ log }) => log.leading))
        const tookMs = cluster.time.nowMs - startMs
        // The timeout runs from the last heartbeat, and one split vote is allowed for.
        t.ok(tookMs >= lowestMs - 150 && tookMs <= 4 * highestMs + 6 * ROUND_TRIP_MS, `elected after ${tookMs} ms`)
        if (lowestMs === highestMs) {
          t.equal((await cluster.until(written)).code, OK, 'a write outlasts the election')
          t.equal(await cluster.until(read), true, 'and so does a read')
        }
        await cluster.advance(400)
        t.strictSame(await follower.held([lease]), [lease])
        await cluster.advance(12_000)
        await cluster.settled()
        t.strictSame(await leader.held([lease]), [])
      }
    })

    t.test(`${name}: a crashed leader is replaced without waiting for the timeout`, async (t) => {
      const cluster = await start(t, engine, timeoutsMs)
      const { leader, followers } = cluster
      const startMs = cluster.time.nowMs
      leader.kill()
      await cluster.waitFor('another member leads', () => followers.some(({ log }) => log.leading))
      const tookMs = cluster.time.nowMs - startMs
      t.ok(tookMs < 1_900, `elected after ${tookMs} ms`)
    })
  }

  for (const hung of [0, 1] as const)
    t.test(`${engine}: an idle leader does not transfer leadership to hung follower ${hung}`, async (t) => {
      const cluster = await start(t, engine, [2_000, 2_000, 2_000])
      const { leader, followers } = cluster
      const healthy = followers[1 - hung]!
      followers[hung].freeze(12_000)
      await cluster.advance(500)
      t.ok(leader.log.transferLeadership(null))
      await cluster.advance(800)
      t.ok(healthy.log.leading)
    })
}
