/** A learner is promoted only once it has the data, whatever the log's size, its entries' size and the link's speed. */
import { OK, peerIdOf } from '@leasehold/protocol'
import { LOG_LIMITS } from '@leasehold/server/log'
import t from '#tap'
import { type Cluster, startCluster } from '../support/cluster.js'
import { acquire } from '../support/commands.js'

interface Case {
  readonly entries: number
  readonly leasesPerEntry: number
  readonly kilobytesPerSecond: number
  readonly snapshot: boolean
}

const CASES: readonly Case[] = [
  { entries: 0, leasesPerEntry: 0, kilobytesPerSecond: 10, snapshot: false },
  { entries: 2, leasesPerEntry: 300, kilobytesPerSecond: 100, snapshot: false },
  { entries: 2, leasesPerEntry: 300, kilobytesPerSecond: 100_000, snapshot: false },
  { entries: 100, leasesPerEntry: 1, kilobytesPerSecond: 30, snapshot: false },
  { entries: 30, leasesPerEntry: 20, kilobytesPerSecond: 300, snapshot: true },
  { entries: 30, leasesPerEntry: 20, kilobytesPerSecond: 100_000, snapshot: true },
]
const LEARNER = peerIdOf('n2', 'd-n2')
const META = 'm'.repeat(900)

async function write(cluster: Cluster, prefix: string, leases: number): Promise<void> {
  const submitted = Array.from({ length: leases }, (_, i) =>
    cluster.leader.submit(acquire(`${prefix}/${i}`, 'h', { meta: META })),
  )
  await cluster.until(submitted.at(-1)!.last)
}

async function addLearner(cluster: Cluster, kilobytesPerSecond: number): Promise<void> {
  cluster.network.bandwidth.set(LEARNER, kilobytesPerSecond)
  await cluster.until(cluster.leader.replica.changeMembers({ kind: 'add', peer: LEARNER, address: 'n2:1' }))
  await cluster.join('n2')
}

/** Tries to promote the learner between writes until it is accepted. Returns how long the accepted attempt took. */
async function promote(cluster: Cluster): Promise<number> {
  const { leader, clock } = cluster
  for (let attempt = 0; attempt < 1_000; attempt++) {
    const startedMs = clock.monotonicMs()
    try {
      await cluster.until(leader.replica.changeMembers({ kind: 'promote', member: 'n2' }))
      return clock.monotonicMs() - startedMs
    } catch (error) {
      if ((error as { code?: string }).code !== 'MEMBERSHIP_CONFLICT') throw error
    }
    await leader.call(acquire(`probe/${attempt}`))
    await cluster.advance(50)
  }
  throw new Error('the learner was never promoted')
}

for (const { entries, leasesPerEntry, kilobytesPerSecond, snapshot } of CASES) {
  const title = `${entries} entries of ${leasesPerEntry} leases at ${kilobytesPerSecond} KB/s${snapshot ? ', by snapshot' : ''}`
  t.test(`promotion stalls no write: ${title}`, async (t) => {
    const cluster = await startCluster(1, 1, snapshot ? { tailEntries: 8 } : {})
    const { leader } = cluster
    for (let entry = 0; entry < entries; entry++) await write(cluster, `held/${entry}`, leasesPerEntry)
    await cluster.advance(400)
    // The log is trimmed with the next checkpoint.
    await write(cluster, 'last', 1)
    await cluster.advance(400)
    const { term, firstIndex, commitIndex } = leader.replica.status
    t.equal(firstIndex > 1, snapshot)
    await addLearner(cluster, kilobytesPerSecond)
    const tookMs = await promote(cluster)
    t.ok(tookMs < LOG_LIMITS.electionMsMin, `the change was committed in ${tookMs} ms`)
    t.ok(cluster.members[1]!.replica.status.lastIndex >= commitIndex)
    t.equal((await leader.call(acquire('afterwards'))).code, OK)
    t.equal(leader.replica.status.term, term)
    await cluster.close()
  })
}

t.test('a learner that caught up and then fell behind by a few large entries cannot be promoted', async (t) => {
  const cluster = await startCluster(1)
  await addLearner(cluster, 100)
  await cluster.advance(1_000)
  const stateOf = () => cluster.leader.replica.status.peers.find(({ peer }) => peer === LEARNER)?.replication
  t.equal(stateOf(), 'caughtUp')
  for (let entry = 0; entry < 20; entry++) await write(cluster, `burst/${entry}`, 10)
  await cluster.advance(LOG_LIMITS.electionMsMin + LOG_LIMITS.tickMs)
  t.equal(stateOf(), 'behind')
  await t.rejects(cluster.leader.replica.changeMembers({ kind: 'promote', member: 'n2' }), /log entries behind/)
  t.ok((await promote(cluster)) < LOG_LIMITS.electionMsMin)
  await cluster.close()
})
