import { testCorpus } from './corpus.js'

testCorpus('raft', 'allowances')
testCorpus('etcd', 'allowances')
