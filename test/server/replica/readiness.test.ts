/** The quick part of the readiness table, and a member that is catching up. */

import t from '#tap'
import { startCluster } from './support/cluster.js'
import { acquire } from './support/commands.js'
import { testReadiness } from './support/readiness.js'

testReadiness(1, 'leader')
testReadiness(3, 'replacement')

t.test('a member that is catching up over a slow link stays unready until it has', async (t) => {
  const cluster = await startCluster(3, 1, { tailEntries: 8 })
  const { leader } = cluster
  const [away, other] = cluster.followers
  for (const { peer } of [leader, other]) cluster.network.cut(away.peer, peer)
  for (let i = 0; i < 100; i++) {
    await leader.call(acquire(`held/${i}`, 'h', { meta: 'm'.repeat(900) }))
    await cluster.advance(20)
  }
  const { commitIndex } = leader.replica.status
  cluster.network.bandwidth.set(away.peer, 20)
  cluster.network.heal()
  const causes = new Set<string | null>()
  await cluster.advance(2_600)
  while (away.replica.status.appliedIndex < commitIndex) {
    causes.add(away.replica.unreadyCause)
    await cluster.advance(50)
  }
  t.ok(causes.size > 0 && !causes.has(null), [...causes].join())
  await cluster.advance(1_000)
  t.equal(away.replica.unreadyCause, null)
  await cluster.close()
})
