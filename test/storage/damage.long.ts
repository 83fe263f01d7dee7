import { SEED } from '../support/seed.js'
import { endureDamages } from './support/damage-outcomes.js'

await endureDamages(SEED, 1)
