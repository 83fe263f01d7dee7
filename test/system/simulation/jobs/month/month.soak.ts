/** A whole month of each kind of work, with a fresh seed and every lasting fault. */
import { SEED } from '../../../../support/seed.js'
import { testMonths } from './test-months.js'

testMonths({ days: 30, repeats: 3, faultsMax: Number.POSITIVE_INFINITY, unmendedMs: 600_000 }, SEED)
