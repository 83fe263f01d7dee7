/** New seeds on Raft. TEST_SIM_SEEDS raises their minimum, which is enough for every kind of fault to occur. */
import { ALLOWANCES_SHARE, budgetedSeeds } from './budget.js'
import { testSeeds } from './test-seeds.js'

testSeeds('raft', budgetedSeeds(1, ALLOWANCES_SHARE), 1, true)
testSeeds('raft', budgetedSeeds(Math.max(54, Number(process.env.TEST_SIM_SEEDS) || 0)), 4)
