import { testCorpus } from './corpus.js'

testCorpus('etcd', 'mixed')
