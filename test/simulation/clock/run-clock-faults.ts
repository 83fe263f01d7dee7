/** Worlds of clock traps, each decided by its seed. One world alone: SEED=123 node --enable-source-maps test/dist/simulation/clock/clock-faults.test.js */
import type { Test } from 'tap'
import { type Outcome, play, TRAPS } from './clock-faults.js'

const replay = (seed: number) =>
  `SEED=${seed} node --enable-source-maps test/dist/simulation/clock/clock-faults.test.js`

async function outcomeOf(seed: number): Promise<Outcome> {
  try {
    return await play(seed)
  } catch (error) {
    throw new Error(`seed ${seed} broke; again with: ${replay(seed)}`, { cause: error })
  }
}

/** The client's local end is never after the moment at which another may hold the lease, in so many worlds. */
export async function springTraps(t: Test, first: number, worlds: number): Promise<void> {
  const one = process.env.SEED
  const seeds = one === undefined ? Array.from({ length: worlds }, (_, i) => first + i) : [Number(one)]
  const judged = new Map<string, number>()
  for (const seed of seeds) {
    const { trap, judged: was, violation } = await outcomeOf(seed)
    if (violation !== null) {
      t.fail(`seed ${seed} (${trap}): ${violation}; again with: ${replay(seed)}`)
      return
    }
    if (was) judged.set(trap, (judged.get(trap) ?? 0) + 1)
  }
  t.comment(`judged: ${[...judged].map(([trap, count]) => `${trap} ${count}`).join(', ')}`)
  if (one === undefined) for (const trap of TRAPS) t.ok((judged.get(trap) ?? 0) > 0, `${trap} was sprung`)
}
