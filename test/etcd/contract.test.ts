/** The `ReplicatedLog` contract, on built-in Raft and on the etcd engine with a model of etcd. */
import t from '#tap'
import { Cluster } from './support/cluster.js'
import { SHORT_TAIL, testContract } from './support/contract.js'
import { FREQUENT_SNAPSHOTS, raftEngine } from './support/engines.js'
import { ModelCluster } from './support/model-cluster.js'

t.test('Raft', (t) =>
  testContract(t, {
    create: () => new Cluster({ engine: (ports) => raftEngine(ports, 3), replica: SHORT_TAIL }),
    cutOff: (cluster, { name }) => cluster.network.isolate(name, ['n1', 'n2', 'n3']),
  }),
)

t.test('etcd model', (t) =>
  testContract(t, {
    create: () => new ModelCluster({ limits: FREQUENT_SNAPSHOTS }, SHORT_TAIL),
    cutOff(cluster, member) {
      cluster.network.isolate(member.name, ['n1', 'n2', 'n3'])
      cluster.client(member).outage = 'silent'
    },
  }),
)
