import { testCorpus } from '../corpus.js'

testCorpus('raft', 'changes')
testCorpus('etcd', 'changes')
