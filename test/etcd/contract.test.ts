/** The `ReplicatedLog` contract, on built-in Raft and on the etcd engine with a model of etcd. */

import t from '#tap'
import { raftEngine } from '../support/memory-member.js'
import { Cluster } from './support/cluster.js'
import { SHORT_TAIL, testContract } from './support/contract.js'
import { FREQUENT_SNAPSHOTS } from './support/engines.js'
import { ModelCluster } from './support/model-cluster.js'

t.test('Raft', (t) =>
  testContract(t, {
    create: () => new Cluster({ engine: (ports, member) => raftEngine(ports, member, 3), replica: SHORT_TAIL }),
    cutOff: (_cluster, member) => member.isolate(),
  }),
)

t.test('etcd model', (t) =>
  testContract(t, {
    create: () => new ModelCluster({ limits: FREQUENT_SNAPSHOTS }, SHORT_TAIL),
    cutOff(cluster, member) {
      member.isolate()
      cluster.etcdClient(member).outage = 'silent'
    },
  }),
)
