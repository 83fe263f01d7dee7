/** Runs a thousand clock fault scenarios with fresh seeds. */

import t from '#tap'
import { consecutiveSeeds } from '../../../support/seed.js'
import { checkClockFaults } from './run-clock-faults.js'

/** The minimum is enough for every scenario to be exercised. */
const SEEDS = consecutiveSeeds(1_000, 100)

t.test('a lease expires locally before another client can acquire it', (t) => checkClockFaults(t, SEEDS))
