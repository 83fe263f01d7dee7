import { SEED } from '../../support/seed.js'
import { testDamages } from './support/damage-outcomes.js'

await testDamages(SEED, 1)
