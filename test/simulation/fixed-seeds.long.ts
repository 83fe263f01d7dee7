/** Two short runs with three members, on seeds that never change. */
import { testSeeds } from './slice.js'

testSeeds('raft', { first: 43, count: 1, twice: 1 })
testSeeds('etcd', { first: 28, count: 1, twice: 0 })
