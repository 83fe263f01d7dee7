/** Two short runs with three members, on seeds that never change. */
import { testSeeds } from './test-seeds.js'

testSeeds('raft', [43], 1)
testSeeds('etcd', [28], 0)
