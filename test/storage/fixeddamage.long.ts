import { endureDamages } from './enduring.js'

await endureDamages(20_261_122, 17)
