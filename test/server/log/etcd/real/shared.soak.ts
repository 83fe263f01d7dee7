/** Members share a real etcd with another program, and with another Leasehold cluster. */

import './pinned-etcd.js'
import { Keys } from '#server/log/external/keys.js'
import t from '#tap'
import { connect, DEFAULT_TIMEOUT, Deployment, etcdctl, put, startEtcd, WITH_ETCD } from './deployment.js'

/** Next to the prefix, under it, and inside the range that followers watch. */
const FOREIGN_KEYS = ['/leasehold', '/leasehold0', '/leasehold/a', '/leasehold/lock', '/leasehold/z']

t.test(
  "another program's keys, leases and compactions do not affect members, nor the reverse",
  WITH_ETCD,
  async (t) => {
    const etcd = await startEtcd(t)
    const other = connect(t, { endpoints: etcd.endpoints })
    for (const key of FOREIGN_KEYS) await put(other, key)
    const ours = new Deployment(t, etcd, ...DEFAULT_TIMEOUT)
    const neighbor = new Deployment(t, etcd, ...DEFAULT_TIMEOUT, '--etcd-prefix', '/leasehold-2')
    const [leader] = await Promise.all([ours.serve('n1', 'n2'), neighbor.serve('n1')])
    const follower = leader === 'n1' ? 'n2' : 'n1'
    const [first, neighbors] = [
      await ours.grant(leader, 'at first'),
      await neighbor.grant('n1', 'in the other cluster'),
    ]
    t.equal(first.lease, neighbors.lease, 'both clusters grant the same name')

    const [, leaseId = ''] = (await etcdctl(etcd, 'lease', 'grant', '60')).split(' ')
    await etcdctl(etcd, 'put', '/leasehold/ephemeral', 'value', '--lease', leaseId)
    await etcdctl(etcd, 'lease', 'revoke', leaseId)
    ours.process(follower).child.kill('SIGSTOP')
    const missed = await ours.grant(leader, 'while the follower is frozen')
    const { revision } = await put(other, '/leasehold/lock')
    await other.compact(revision)
    await t.resolves(other.compact(revision), 'compacting again is no error')
    await etcd.nodes[0]!.kill()
    await etcd.nodes[0]!.start()
    ours.process(follower).child.kill('SIGCONT')
    t.equal(await ours.tokenOf(follower, missed.lease), missed.token, 'the follower catches up past the compaction')
    await ours.grant(follower, 'after the compaction')
    t.equal(await neighbor.tokenOf('n1', neighbors.lease), neighbors.token)

    const fresh = connect(t, { endpoints: etcd.endpoints })
    const { results } = await fresh.transact({ success: FOREIGN_KEYS.map((key) => ({ kind: 'get', key })) })
    t.equal(results.flat().length, FOREIGN_KEYS.length, "the other program's keys are intact")
    const outcome = await new Promise((resolve) => {
      fresh.watch(new Keys('/leasehold/').watched, 1, { puts: () => resolve('puts'), ended: () => resolve('ended') })
    })
    t.equal(outcome, 'ended', 'a watch from a compacted revision ends')

    await put(fresh, '/leasehold/end')
    t.match(await ours.process(leader).done, { err: /\/leasehold\/end is damaged, or was written by another program/ })
  },
)
