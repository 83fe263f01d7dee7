/** Simulated quarters on each engine. A run is slow, so only the soak repeats one to check determinism. */
import { testSeeds } from '../test-seeds.js'

testSeeds({ engine: 'raft', scenario: 'quarter', seeds: [1, 214301898], twice: 0, exhaustive: true })
testSeeds({ engine: 'etcd', scenario: 'quarter', seeds: [2, 428288969], twice: 0 })
