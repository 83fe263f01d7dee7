/** A short, fixed sequence of faults on each engine, judged on safety only. */
import { etcdMissing } from '#bench/system/etcd-cluster.js'
import t from '#tap'
import { assertChaosPasses } from './assert-chaos.js'

for (const engine of ['raft', 'etcd']) {
  const skip = engine === 'etcd' && etcdMissing()
  t.test(`chaos on ${engine}: no acknowledged write is lost, and every history is linearizable`, { skip }, (t) =>
    assertChaosPasses(t, ['--gate', '--engine', engine, '--seed', '1']),
  )
}
