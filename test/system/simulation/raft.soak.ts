/** Fresh seeds on Raft. TEST_SIM_SEEDS raises their number. */
import { consecutiveSeeds } from '../../support/seed.js'
import { ALLOWANCE_SEEDS } from './seeds.js'
import { testSeeds } from './test-seeds.js'

const count = Math.max(16, Number(process.env.TEST_SIM_SEEDS) || 0)

testSeeds({ engine: 'raft', scenario: 'allowances', seeds: consecutiveSeeds(ALLOWANCE_SEEDS), twice: 1 })
testSeeds({ engine: 'raft', scenario: 'mixed', seeds: consecutiveSeeds(count), twice: 1 })
