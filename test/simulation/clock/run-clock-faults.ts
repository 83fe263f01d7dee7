/** Runs clock fault scenarios over a range of seeds. Set the SEED environment variable to run a single one. */
import type { Test } from 'tap'
import { type Outcome, play, TRAPS } from './clock-faults.js'

const replay = (seed: number) =>
  `SEED=${seed} node --enable-source-maps test/dist/simulation/clock/clock-faults.test.js`

async function outcomeOf(seed: number): Promise<Outcome> {
  try {
    return await play(seed)
  } catch (error) {
    throw new Error(`seed ${seed} threw; replay with: ${replay(seed)}`, { cause: error })
  }
}

/** Checks, for `count` seeds, that a lease expires locally before another client can acquire it. */
export async function springTraps(t: Test, first: number, worlds: number): Promise<void> {
  const one = process.env.SEED
  const seeds = one === undefined ? Array.from({ length: worlds }, (_, i) => first + i) : [Number(one)]
  const judged = new Map<string, number>()
  for (const seed of seeds) {
    const { trap, judged: was, violation } = await outcomeOf(seed)
    if (violation !== null) {
      t.fail(`seed ${seed} (${trap}): ${violation}; replay with: ${replay(seed)}`)
      return
    }
    if (was) judged.set(trap, (judged.get(trap) ?? 0) + 1)
  }
  t.comment(`checked: ${[...judged].map(([trap, count]) => `${trap} ${count}`).join(', ')}`)
  if (one === undefined) for (const trap of TRAPS) t.ok((judged.get(trap) ?? 0) > 0, `${trap} was exercised`)
}
