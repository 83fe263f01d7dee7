/** Leadership stabilizes however many members have a corrupt, slow or nearly full disk, and writes keep succeeding. */
import { OK, peerIdOf } from '@leasehold/protocol'
import { LOG_LIMITS } from '@leasehold/server/log'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import t from '#tap'
import type { MemoryMember } from '../../support/memory-member.js'
import { tokenOf } from '../../support/replies.js'
import { type Cluster, startCluster } from './support/cluster.js'
import { acquire, renew } from './support/commands.js'

type Fault = 'none' | 'damaged' | 'low' | `slow ${number}`

/** One fault per running voter, the leader's first. `down` more voters are stopped. */
const CASES: readonly { readonly faults: readonly Fault[]; readonly down?: number; readonly changesMax: number }[] = [
  { faults: ['damaged'], changesMax: 0 },
  { faults: ['damaged', 'none'], changesMax: 1 },
  { faults: ['damaged', 'damaged'], changesMax: 2 },
  { faults: ['damaged', 'damaged'], down: 1, changesMax: 2 },
  { faults: ['damaged', 'damaged', 'damaged'], down: 2, changesMax: 6 },
  { faults: ['damaged', 'low'], changesMax: 2 },
  // The first transfer can go to a member that has not reported its low disk yet.
  { faults: ['low', 'slow 100', 'low'], changesMax: 2 },
  { faults: ['low', 'low', 'low', 'low', 'low'], changesMax: 4 },
  { faults: ['slow 100', 'low', 'low'], changesMax: 2 },
  { faults: ['slow 200', 'slow 100', 'none'], changesMax: 2 },
  { faults: ['slow 100', 'slow 100', 'none', 'none', 'none'], changesMax: 2 },
  { faults: ['slow 300', 'slow 200', 'slow 100'], changesMax: 2 },
]

function inject(cluster: Cluster, member: MemoryMember, fault: Fault): void {
  const { disk, store } = member
  if (fault === 'damaged') store.snapshot = () => Promise.reject(new Error('checksum mismatch'))
  else if (fault === 'low') store.freeBytes = async () => 0
  else if (fault !== 'none') {
    const delayMs = Number(fault.split(' ')[1])
    disk.before = ({ kind }) =>
      kind === 'commit' ? new Promise<void>((resolve) => void cluster.clock.after(delayMs, resolve)) : undefined
  }
}

for (const { faults, down = 0, changesMax } of CASES) {
  t.test(`leadership stabilizes with disks that are: ${faults.join(', ')}; ${down} voters down`, async (t) => {
    const cluster = await startCluster(faults.length + down, 1, { tailEntries: 8 })
    const { leader, followers, clock } = cluster
    const token = tokenOf(await leader.call(acquire('held', 'h', { ttlMs: 600_000 })))
    for (let i = 0; i < 12; i++) {
      await leader.call(acquire(`filler/${i}`))
      await cluster.advance(100)
    }
    for (const member of followers.slice(faults.length - 1)) member.kill()
    const { term } = leader.replica.status
    for (const [i, member] of [leader, ...followers].slice(0, faults.length).entries())
      inject(cluster, member, faults[i]!)
    const damaged = faults.includes('damaged')
    if (damaged) {
      // The log has been trimmed, so this learner needs a snapshot.
      await cluster.until(leader.replica.changeMembers({ kind: 'add', peer: peerIdOf('n9', 'd-n9'), address: 'n9:1' }))
      await cluster.join('n9')
    }
    const retryMs = damaged ? LOG_LIMITS.snapshotStallMsMax : 3 * REPLICA_LIMITS.transferRetryMs
    const untilMs = clock.monotonicMs() + retryMs + 5_000
    let failed = 0
    while (clock.monotonicMs() < untilMs) {
      if ((await leader.call(renew('held', token))).code !== OK) failed++
      await cluster.advance(damaged ? 1_000 : 100)
    }
    const changes = cluster.leader.replica.status.term - term
    t.ok(changes <= changesMax, `${changes} leader changes`)
    t.equal(failed, 0)
    t.equal(leader.replica.status.leaderChanges, changes, 'each is counted')
    if (damaged && faults.includes('none')) t.ok(cluster.members.at(-1)!.replica.ready, 'the learner got its snapshot')
    await cluster.close()
  })
}
