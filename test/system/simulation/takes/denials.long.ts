import { testCorpus } from '../corpus.js'

testCorpus('raft', 'denials')
testCorpus('etcd', 'denials')
