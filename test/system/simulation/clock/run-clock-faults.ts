/** Runs clock fault scenarios over a range of seeds. Set the SEED environment variable to run a single one. */
import type { Test } from 'tap'
import { type Outcome, runScenario, SCENARIOS } from './clock-faults.js'

const replay = (seed: number) => `SEED=${seed} npm test -- test/system/simulation/clock/fixed-seeds.long.ts`

async function runSeed(seed: number): Promise<Outcome> {
  try {
    return await runScenario(seed)
  } catch (error) {
    throw new Error(`seed ${seed} threw; replay with: ${replay(seed)}`, { cause: error })
  }
}

/** Checks, for consecutive `seeds`, that a lease expires locally before another client can acquire it. */
export async function checkClockFaults(t: Test, seeds: Iterable<number>): Promise<void> {
  const one = process.env.SEED
  const run: number[] = []
  const checked = new Map<string, number>()
  for (const seed of one === undefined ? seeds : [Number(one)]) {
    run.push(seed)
    const { scenario, checked: wasChecked, violation } = await runSeed(seed)
    if (violation !== null) {
      t.fail(`seed ${seed} (${scenario}): ${violation}; replay with: ${replay(seed)}`)
      return
    }
    if (wasChecked) checked.set(scenario, (checked.get(scenario) ?? 0) + 1)
  }
  t.comment(`seeds run: ${run[0]} to ${run.at(-1)}; to replay one: ${replay(run[0]!)}`)
  t.comment(`checked: ${[...checked].map(([scenario, count]) => `${scenario} ${count}`).join(', ')}`)
  if (one === undefined)
    for (const scenario of SCENARIOS) t.ok((checked.get(scenario) ?? 0) > 0, `${scenario} was exercised`)
}
