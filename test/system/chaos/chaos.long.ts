/** A short, fixed sequence of faults of the cluster and the applications, judged on safety only. The soak adds etcd. */
import t from '#tap'
import { assertChaosPasses } from './assert-chaos.js'

t.test('chaos on Raft: histories are linearizable, and applications exclude each other', (t) =>
  assertChaosPasses(t, ['--gate', '--seed', '1']),
)
