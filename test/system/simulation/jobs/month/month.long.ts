/** A few days of each kind of work, with a fixed seed: each passing incident once, and its first lasting fault. */
import { testMonths } from './test-months.js'

testMonths({ days: 5, repeats: 1, faultsMax: 1, unmendedMs: 360_000 }, 1)
