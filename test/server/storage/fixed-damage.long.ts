import { testDamages } from './support/damage-outcomes.js'

await testDamages(20_261_122, 17)
