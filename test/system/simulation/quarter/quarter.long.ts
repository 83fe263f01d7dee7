import { testCorpus } from '../corpus.js'
import { testSeeds } from '../test-seeds.js'

testCorpus('raft', 'quarter')
// The seed on Raft exercises everything, so this one need not.
testSeeds({ engine: 'etcd', scenario: 'quarter', seeds: [428288969], twice: 0 })
