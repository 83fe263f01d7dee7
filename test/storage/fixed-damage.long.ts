import { endureDamages } from './support/damage-outcomes.js'

await endureDamages(20_261_122, 17)
