/** Clients' watches on a member that catches up from a snapshot in etcd. */
import { chainedFromFields, ERRORS, OP } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import { Peer } from '../../../support/pair.js'
import { onModel } from './support/cluster.js'
import { FREQUENT_SNAPSHOTS } from './support/engines.js'
import { acquireMany } from './support/member.js'

/** Opens watch 1 on a follower, which then misses so many leases that it loads a snapshot. */
async function watchAcrossSnapshot(t: Test, snapshotEvents: number) {
  const cluster = await onModel(t, 2, { limits: { ...FREQUENT_SNAPSHOTS, snapshotEvents } })
  const [follower] = cluster.followers
  await cluster.serve()
  const peer = new Peer(follower.services.sessions)
  peer.addRequest(OP.watch, 1, ['', null]).sendFrame()
  cluster.etcdClient(follower).outage = 'silent'
  const missed = await acquireMany(cluster.leader, 'missed', 100)
  cluster.etcdClient(follower).outage = null
  await cluster.waitFor('the follower loads a snapshot', () => follower.logged('snapshot installed') > 0)
  await follower.held(missed)
  const received = (watch: number): string[] =>
    peer.pushes.flatMap((push) => (push[0] === 'event' && push[1] === watch ? [chainedFromFields(push[3]).name] : []))
  return { cluster, peer, missed, received }
}

t.test('a watch receives the events that a snapshot covers, and those after it', async (t) => {
  const { cluster, missed, received } = await watchAcrossSnapshot(t, 1_000)
  await cluster.leader.acquire('live')
  await cluster.waitFor('the watch receives a live event', () => received(1).includes('live'))
  t.same(received(1), [...missed, 'live'])
})

t.test('a watch ends if the snapshot lacks events that it has missed, and a new one works', async (t) => {
  const { cluster, peer, received } = await watchAcrossSnapshot(t, 5)
  peer.addRequest(OP.watch, 2, ['', null]).sendFrame()
  await cluster.leader.acquire('live')
  await cluster.waitFor('the new watch receives a live event', () => received(2).includes('live'))
  t.same(received(1), [])
  const ends = peer.pushes.filter(([kind]) => kind === 'watchEnd').map((push) => push.slice(1, 3))
  t.same(ends, [[1, ERRORS.CURSOR_COMPACTED.wire]])
})
