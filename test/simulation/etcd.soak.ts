/** Fresh seeds on etcd: enough for every kind of fault to occur. */
import { consecutiveSeeds } from '../support/seed.js'
import { ALLOWANCE_SEEDS, EVERY_KIND_SEEDS } from './seeds.js'
import { testSeeds } from './test-seeds.js'

testSeeds({ engine: 'etcd', scenario: 'allowances', seeds: consecutiveSeeds(ALLOWANCE_SEEDS), twice: 1 })
testSeeds({ engine: 'etcd', scenario: 'mixed', seeds: consecutiveSeeds(EVERY_KIND_SEEDS), twice: 4 })
