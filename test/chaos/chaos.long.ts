/** A short, fixed sequence of faults of the cluster and the applications, on each engine, judged on safety only. */
import { etcdMissing } from '#bench/system/etcd-cluster.js'
import t from '#tap'
import { assertChaosPasses } from './assert-chaos.js'

for (const engine of ['raft', 'etcd']) {
  const skip = engine === 'etcd' && etcdMissing()
  t.test(`chaos on ${engine}: histories are linearizable, and applications exclude each other`, { skip }, (t) =>
    assertChaosPasses(t, ['--gate', '--engine', engine, '--seed', '1']),
  )
}
