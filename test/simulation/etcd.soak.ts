/** New seeds on etcd: at least enough for every kind of fault to occur. */
import { ALLOWANCES_SHARE, budgetedSeeds } from './budget.js'
import { EVERY_KIND_SEEDS } from './seeds.js'
import { testSeeds } from './test-seeds.js'

testSeeds('etcd', budgetedSeeds(1, ALLOWANCES_SHARE), 0, true)
testSeeds('etcd', budgetedSeeds(EVERY_KIND_SEEDS), 4)
