/** The time budget of the long simulations. They get only the CPU time that other tests leave idle, so it varies. */
import { SEED } from '../support/seed.js'

const MINUTES = Number(process.env.TEST_SIM_MINUTES ?? 0)
if (!(MINUTES >= 0)) throw new Error(`TEST_SIM_MINUTES must be 0 or more, got "${process.env.TEST_SIM_MINUTES}"`)

/** The share of the budget for the allowance scenario, which runs first. */
export const ALLOWANCES_SHARE = 0.2

/** Test options that leave 80 minutes for a starved simulation, or twice its budget. */
export const LONG = { timeout: Math.max(80, 2 * MINUTES) * 60_000 }

/**
 * Yields consecutive seeds from TEST_SEED: `countMin` of them however long they take, and then more until `share` of the
 * budget has passed since the process started.
 */
export function* budgetedSeeds(countMin: number, share = 1): Generator<number> {
  for (let count = 0; count < countMin || performance.now() < share * MINUTES * 60_000; count++) yield SEED + count
}
