/** Fresh seeds on etcd. */
import { consecutiveSeeds } from '../../support/seed.js'
import { ALLOWANCE_SEEDS } from './seeds.js'
import { testSeeds } from './test-seeds.js'

testSeeds({ engine: 'etcd', scenario: 'allowances', seeds: consecutiveSeeds(ALLOWANCE_SEEDS), twice: 1 })
testSeeds({ engine: 'etcd', scenario: 'mixed', seeds: consecutiveSeeds(12), twice: 1 })
